//! Encodings, compression and long lines, in every source and in `read_lines`.

use std::{ops::ControlFlow, os::fd::OwnedFd, thread};

use super::*;
use crate::files::read_lines;

/// U+0A05 and U+0100 put the bytes of a line feed at odd offsets in UTF-16.
const TEXT: &str = "één\r\n\n\u{a05}\u{100}\u{a05}\n😀\n";
const LINES: &str = "één  \u{a05}\u{100}\u{a05} 😀";

fn forms(text: &str) -> Vec<Vec<u8>> {
    let marked = format!("\u{feff}{text}");
    let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let members = [gzip(&little[..5]), gzip(&little[5..]), vec![0; 3]].concat();
    vec![text.into(), marked.into(), little, big, gzip(text), members]
}

fn read_all(file: File) -> io::Result<String> {
    let mut lines = Vec::new();
    let deliver = |line: Result<Bytes, String>| {
        lines.push(line.map_or("!".into(), |it| String::from_utf8_lossy(&it).into_owned()));
        ControlFlow::Continue(())
    };
    read_lines(file, Path::new("in"), BYTES_MAX, deliver, |_| {})?;
    Ok(lines.join(" "))
}

/// From a file and from a pipe.
fn send(data: &[u8]) -> [io::Result<String>; 2] {
    let run = Run::new(Kind::File);
    run.write("log", data);
    let (output, mut input) = io::pipe().unwrap();
    thread::scope(|scope| {
        scope.spawn(move || input.write_all(data));
        [File::open(run.path("log")).unwrap(), OwnedFd::from(output).into()].map(read_all)
    })
}

#[test]
fn every_form_can_arrive_byte_by_byte() {
    for (kind, form) in
        KINDS.into_iter().flat_map(|it| forms(TEXT).into_iter().map(move |form| (it, form)))
    {
        let (mut run, mut parts) = (Run::new(kind), Vec::new());
        let mut file = writer(&run.path("log"));
        for byte in &form {
            file.write_all(&[*byte]).unwrap();
            let (before, part) = (run.history.len(), run.read());
            parts.extend((run.history.len() > before).then_some(part));
        }
        assert_eq!(parts.join(" "), LINES, "{kind:?} {form:?}");
        run.crash_after(2);
        assert_eq!((run.read().as_str(), run.warnings.as_str()), ("😀", ""), "{kind:?} {form:?}");
    }
}

#[test]
fn the_last_line_of_sent_input_needs_no_terminator() {
    for form in forms(TEXT.trim_end()) {
        assert_eq!(send(&form).map(Result::unwrap), [LINES; 2]);
    }
    for short in ["", "a"] {
        assert_eq!(send(short.as_bytes()).map(Result::unwrap), [short; 2]);
    }
}

#[test]
fn a_long_line_fails_alone() {
    let longest = "x".repeat(BYTES_MAX);
    let expected = format!("{longest} ! ! after");
    for form in forms(&format!("{longest}\r\n{longest}y\n{}\nafter\n", longest.repeat(20))) {
        assert!(send(&form).into_iter().all(|it| it.unwrap() == expected));
        for kind in KINDS {
            let mut run = Run::new(kind);
            run.write("log", &form);
            assert!(run.read() == expected, "{kind:?}");
            run.assert_warned("log: the line at offset ");
            run.crash_after(1);
            assert_eq!(run.read(), "! after");
        }
    }
}

#[test]
fn invalid_utf16_fails_alone() {
    assert_eq!(send(b"\xff\xfe\x00\xd8\n\0a\0\n\0b").map(Result::unwrap), ["! a !"; 2]);
}

#[test]
fn unreadable_formats_are_named() {
    let whole = gzip("one line");
    let wrong_checksum = [&whole[..whole.len() - 8], &[1; 8]].concat();
    for (data, why) in [
        (&whole[..whole.len() - 10], "truncated"),
        (&wrong_checksum, "corrupt"),
        (b"a\0b\0\n\0", "UTF-16 without"),
        (b"\xff\xfe\0\0\n\0\0\0", "UTF-32"),
        (b"\x28\xb5\x2f\xfd\n", "zstd"),
    ] {
        assert!(send(data).into_iter().all(|it| it.unwrap_err().to_string().contains(why)));
        for kind in KINDS {
            let mut run = Run::new(kind);
            run.write("log", data);
            assert_eq!(run.read(), "");
            run.assert_warned(why);
        }
    }
}

#[test]
fn sending_a_file_that_is_overwritten_fails() {
    let run = Run::new(Kind::File);
    run.write("log", "old\n");
    let overwrite = |_| {
        run.write("log", "other content\n");
        ControlFlow::Continue(())
    };
    let file = File::open(run.path("log")).unwrap();
    let error = read_lines(file, Path::new("log"), BYTES_MAX, overwrite, |_| {}).unwrap_err();
    assert!(error.to_string().contains("overwritten while reading at offset 4"), "{error}");
}
