//! Reads a file or pipe once, to its end: the input of `quorate network send`.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _},
    ops::ControlFlow,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;

use super::{
    POLL_INTERVAL,
    content::{CHUNK_BYTES, Content, is_gzip},
    fingerprint::Sample,
    reader::{Progress, Reader},
    split::{Line, LineOptions, Splitter},
    stat::Stat,
};

/// How long to wait for a file's writer. A log never ends, so there must be a limit.
const WRITER_WAIT_MAX: Duration = Duration::from_secs(30);

/// Passes each line, or the reason why it cannot be a message, to `deliver`. Blocks.
/// For the `quorate` command only; not a stable API.
///
/// # Errors
/// Fails if the input is unreadable, corrupt, in an unsupported format, or overwritten while it is
/// read.
#[doc(hidden)]
pub fn read_lines(
    mut file: File,
    name: &Path,
    bytes_max: usize,
    mut deliver: impl FnMut(Result<Bytes, String>) -> ControlFlow<()>,
    warn: impl Fn(&str),
) -> io::Result<()> {
    let options = LineOptions { bytes_max, skips_hole: false };
    let deliver = |lines: &mut Vec<Line>| {
        lines.drain(..).try_for_each(|it| deliver(it.rejection(name).map_or(Ok(it.data), Err)))
    };
    let stat = Stat::of(&file)?;
    // Files in /proc have no length, and part of a redirected standard input may be consumed.
    if stat.is_file && stat.length > 0 && file.stream_position()? == 0 {
        read_file(Reader::new(&file, options)?, deliver, warn)
    } else {
        read_stream(file, options, deliver)
    }
}

fn read_file(
    mut reader: Reader,
    mut deliver: impl FnMut(&mut Vec<Line>) -> ControlFlow<()>,
    warn: impl Fn(&str),
) -> io::Result<()> {
    let (mut lines, mut waiting_since, mut is_closed) = (Vec::new(), None, false);
    while deliver(&mut lines).is_continue() {
        match reader.read(&mut lines)? {
            Progress::More => {}
            Progress::Blocked(why) => return Err(io::Error::other(why)),
            Progress::Overwritten => {
                let offset = reader.cursor().offset;
                let why = format!("truncated or overwritten while reading at offset {offset}");
                return Err(io::Error::other(why));
            }
            _ if is_closed => {
                reader.finish(&mut lines)?;
                let _ = deliver(&mut lines);
                break;
            }
            // Read once more: the writer may have added something just before closing.
            _ if !reader.is_being_written() => is_closed = true,
            _ => {
                let since = waiting_since.get_or_insert_with(|| {
                    warn("waiting for another process to finish writing it");
                    Instant::now()
                });
                if since.elapsed() > WRITER_WAIT_MAX {
                    let offset = reader.cursor().offset;
                    warn(&format!("still being written; nothing after offset {offset} is sent"));
                    break;
                }
                thread::sleep(POLL_INTERVAL);
            }
        }
    }
    Ok(())
}

fn read_stream(
    file: File,
    options: LineOptions,
    mut deliver: impl FnMut(&mut Vec<Line>) -> ControlFlow<()>,
) -> io::Result<()> {
    // Byte by byte, so that an interactive sender is not kept waiting.
    let mut head = Vec::new();
    if (&file).take(1).read_to_end(&mut head)? == 0 {
        return Ok(());
    } else if is_gzip(&head) {
        (&file).take(1).read_to_end(&mut head)?;
    }
    let is_gzip = is_gzip(&head);
    let mut content = Content::new(io::Cursor::new(head).chain(file), is_gzip);
    let (mut splitter, mut lines) = (Splitter::new(Sample::default(), options), Vec::new());
    loop {
        let chunk = content.chunk(CHUNK_BYTES)?;
        if chunk.is_empty() {
            content.check_complete()?;
            splitter.flush(&mut lines)?;
        } else {
            splitter.push(&chunk, &mut lines)?;
        }
        if deliver(&mut lines).is_break() || chunk.is_empty() {
            return Ok(());
        }
    }
}
