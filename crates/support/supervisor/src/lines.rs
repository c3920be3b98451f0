//! Splits a program's output into lines of bytes, in bounded memory.

use std::{io, mem};

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader};

/// A line, without its LF or CRLF.
#[derive(Debug, PartialEq, Eq)]
pub enum Line {
    /// A line that ended with a newline.
    Complete(Vec<u8>),
    /// The output ended before the line did.
    Unterminated(Vec<u8>),
    /// A line above the limit, cut off just above it. It is reported immediately, since it may never end; the rest is skipped.
    TooLong(Vec<u8>),
}

/// A line reader with a limit on the length of a line.
#[derive(Debug)]
pub struct LineReader<R> {
    input: BufReader<R>,
    bytes_max: usize,
    /// The incomplete line read so far.
    pub partial: Vec<u8>,
    is_skipping: bool,
}

impl<R: AsyncRead + Unpin> LineReader<R> {
    /// Creates a reader of lines that have at most `bytes_max` bytes.
    pub fn new(input: R, bytes_max: usize) -> Self {
        Self { input: BufReader::new(input), bytes_max, partial: Vec::new(), is_skipping: false }
    }

    /// Returns the output that is being read.
    pub fn input(&mut self) -> &mut R {
        self.input.get_mut()
    }

    /// Returns the next line, or `None` at the end of the output. Cancel safe.
    ///
    /// # Errors
    /// Fails if the output cannot be read.
    pub async fn next(&mut self) -> io::Result<Option<Line>> {
        loop {
            let remaining = self.bytes_max + "\r\n".len() - self.partial.len();
            (&mut self.input).take(remaining as u64).read_until(b'\n', &mut self.partial).await?;
            let mut line = mem::take(&mut self.partial);
            if line.is_empty() {
                return Ok(None);
            }
            let is_complete = line.pop_if(|last| *last == b'\n').is_some();
            line.pop_if(|last| is_complete && *last == b'\r');
            if mem::replace(&mut self.is_skipping, !is_complete) {
                continue;
            }
            return Ok(Some(if line.len() > self.bytes_max {
                Line::TooLong(line)
            } else if is_complete {
                Line::Complete(line)
            } else {
                Line::Unterminated(line)
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    use super::{Line::*, *};

    #[tokio::test]
    async fn lines_are_bounded_and_survive_cancellation_after_every_byte() {
        let (mut writer, input) = tokio::io::duplex(1);
        let (mut reader, mut lines) = (LineReader::new(input, 3), Vec::new());
        for byte in b"abc\r\n\nabcd\n0123456789abc\n\xe9\nend" {
            writer.write_u8(*byte).await.unwrap();
            let next = tokio::task::unconstrained(reader.next()).now_or_never();
            lines.extend(next.and_then(Result::unwrap));
        }
        drop(writer);
        lines.extend(reader.next().await.unwrap());
        let expected = [
            Complete("abc".into()),
            Complete(vec![]),
            TooLong("abcd".into()),
            TooLong("01234".into()),
            Complete(vec![0xe9]),
            Unterminated("end".into()),
        ];
        assert_eq!(lines, expected);
        assert_eq!(reader.next().await.unwrap(), None);
    }
}
