//! Rotation of a followed log.

use std::{os::unix::fs::symlink, process::Command};

use super::*;
use crate::files::rotation::rotation;

fn logrotate(run: &Run, options: &str) {
    let (log, options) = (run.path("log"), options.replace(' ', "\n"));
    run.write(".conf", format!("{} {{\nrotate 20\n{options}\n}}\n", log.display()));
    let mut command = Command::new("logrotate");
    command.current_dir(run.root.path()).args(["--force", "--state", ".state", ".conf"]);
    assert!(command.status().unwrap().success());
    tick();
}

#[test]
fn logrotate_loses_and_repeats_nothing() {
    if quorate_skip::missing_programs(&["logrotate", "gzip"]) {
        return;
    }
    for method in ["create", "copytruncate"] {
        for compress in ["", "compress", "compress delaycompress"] {
            for stops in [false, true] {
                let (mut run, mut number) = (Run::new(Kind::Follow), 0);
                let options = format!("{method} {compress}");
                run.append("log", "before\n");
                logrotate(&run, &options);
                assert_eq!(run.read(), "");
                // Not polling during several rotations is what backpressure does.
                for rotations in [1, 1, 6, 1] {
                    let mut expected = Vec::new();
                    for _ in 0..rotations {
                        number += 1;
                        run.append("log", format!("last{number}\n"));
                        logrotate(&run, &options);
                        run.append("log", format!("header\nfirst{number}\n"));
                        expected.push(format!("last{number} header first{number}"));
                    }
                    if stops {
                        run.stop();
                    }
                    assert_eq!(run.read(), expected.join(" "), "{options} {stops}");
                    assert_eq!(run.warnings, "", "{options} {stops}");
                }
            }
        }
    }
}

#[test]
fn a_log_with_only_a_header_is_not_confused_with_its_successor() {
    for stops in [true, false] {
        let mut run = Run::new(Kind::Follow);
        run.write("log", "header\n");
        run.read();
        if stops {
            run.stop();
        }
        run.write("log.1", "header\n1\n");
        run.write("log", "header\n2\n");
        assert_eq!(run.read(), "1 header 2", "{stops}");
    }
}

#[test]
fn a_backup_is_not_a_rotation() {
    let mut run = Run::new(Kind::Follow);
    run.write("log", "1\n");
    run.read();
    run.stop();
    run.write("log.1", "1\n2\n");
    run.append("log", "2\n3\n");
    assert_eq!(run.read(), "2 3");
}

#[test]
fn late_writes_to_a_renamed_log_are_read() {
    let mut run = Run::new(Kind::Follow);
    run.append("log", "same\n");
    run.read();
    run.rename("log", "anything");
    assert_eq!(run.read(), "");
    run.append("log", "same\n");
    assert_eq!(run.read(), "same");
    run.append("anything", "late\n");
    assert_eq!(run.read(), "late");
    run.stop();
    run.append("anything", "later\n");
    run.append("log", "new\n");
    assert_eq!((run.read().as_str(), run.warnings.as_str()), ("later new", ""));
}

#[test]
fn the_hole_that_a_writer_leaves_after_truncation_is_skipped() {
    let mut run = Run::new(Kind::Follow);
    let mut file = File::create(run.path("log")).unwrap();
    for _ in 0..3 {
        file.write_all("line\n".repeat(3000).as_bytes()).unwrap();
        assert!(run.read() == ["line"; 3000].join(" "));
        file.set_len(0).unwrap();
    }
}

#[test]
fn a_symbolic_link_can_be_pointed_elsewhere() {
    for stops in [false, true] {
        let mut run = Run::new(Kind::Follow);
        run.write("a", "1\n");
        symlink("a", run.path("log")).unwrap();
        run.read();
        run.append("a", "2\n");
        run.append("b", "3\n");
        symlink("b", run.path("new")).unwrap();
        run.rename("new", "log");
        if stops {
            run.stop();
        }
        assert_eq!(run.read(), "2 3");
    }
}

#[test]
fn workers_with_different_files_keep_their_offsets() {
    let (mut run, mut other) = (Run::new(Kind::Follow), tempfile::tempdir().unwrap());
    for line in ["a1", "b1", "a2", "b2"] {
        run.append("log", format!("{line}\n"));
        assert_eq!(run.read(), line);
        run.stop();
        std::mem::swap(&mut run.root, &mut other);
    }
    assert_eq!(run.stored.id, (3, 4));
}

#[test]
fn a_removed_log_is_read_to_its_end() {
    let mut run = Run::new(Kind::Follow);
    run.append("log", "1\n2");
    assert_eq!(run.read(), "1");
    fs::remove_file(run.path("log")).unwrap();
    assert_eq!(run.read(), "2");
    run.append("log", "1\n2\n");
    assert_eq!(run.read(), "1 2");
}

#[test]
fn only_rotated_names_belong_to_a_log() {
    for name in ["app.log.1", "app.2.log", "app.log-20250131", "app-2025-01-31T10.log"] {
        assert!(rotation("app.log", name).is_some(), "{name}");
    }
    for name in ["app.log", "app-2.log", "app.log2", "app.log.lock", "app.error.log"] {
        assert_eq!(rotation("app.log", name), None, "{name}");
    }
}

#[test]
fn a_compressed_copy_may_be_dated_before_the_last_write() {
    let mut run = Run::new(Kind::Follow);
    run.append("log", "1\n");
    run.read();
    run.write("log.1.gz", gzip("1\n2\n"));
    run.write("log", "3\n");
    assert_eq!((run.read().as_str(), run.warnings.as_str()), ("2 3", ""));
}
