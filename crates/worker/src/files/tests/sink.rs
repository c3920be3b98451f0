//! The file sink.

use super::*;
use crate::files::sink::Appender;

#[test]
fn the_sink_writes_whole_lines_to_whatever_file_has_the_name() {
    let run = Run::new(Kind::File);
    let mut sink = Appender::new(&run.path("out"));
    let mut append = |line: &str| {
        sink.append(line.as_bytes()).unwrap();
        fs::read_to_string(run.path("out")).unwrap()
    };
    assert_eq!(append("1\n"), "1\n");
    assert_eq!(append("2\n"), "1\n2\n");
    run.rename("out", "out.1");
    assert_eq!(append("3\n"), "3\n");
    fs::remove_file(run.path("out")).unwrap();
    assert_eq!(append("4\n"), "4\n");
    run.write("out", "");
    assert_eq!(append("5\n"), "5\n");
    run.write("out", "torn");
    assert_eq!(append("6\n"), "torn\n6\n");
}

#[test]
fn instances_share_a_file() {
    let run = Run::new(Kind::File);
    let lines = ["a", "b", "c"].map(|it| it.repeat(100_000) + "\n");
    std::thread::scope(|scope| {
        for line in &lines {
            let mut sink = Appender::new(&run.path("out"));
            scope.spawn(move || (0..5).for_each(|_| sink.append(line.as_bytes()).unwrap()));
        }
    });
    let text = fs::read_to_string(run.path("out")).unwrap();
    let counts = lines.map(|line| text.split_inclusive('\n').filter(|it| *it == line).count());
    assert_eq!(counts, [5; 3]);
}

#[test]
fn errors_name_the_file() {
    let run = Run::new(Kind::File);
    run.write("packed", gzip("1\n"));
    for path in ["/dev/full".into(), run.path("missing/out"), run.path("packed")] {
        let error = Appender::new(&path).append(b"1\n").unwrap_err().to_string();
        assert!(error.starts_with(&format!("cannot write {}: ", path.display())), "{error}");
    }
    Appender::new(Path::new("/dev/null")).append(b"1\n").unwrap();
}
