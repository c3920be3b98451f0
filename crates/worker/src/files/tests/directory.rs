//! Files that arrive in a directory in any order.

use std::os::unix::fs::symlink;

use super::*;
use crate::files::ledger::{CURSORS_MAX, parse_position};

#[test]
fn a_replay_keeps_its_order_when_files_arrive_or_grow() {
    for (index, replayed) in ["2 3 4 5", "3 4 5", "4 5", "5"].into_iter().enumerate() {
        let mut run = Run::new(Kind::Directory);
        run.write("e", "5\n");
        run.write("c", "3\n4");
        run.write("a", "1\r\n2\n");
        run.write(".hidden", "no\n");
        fs::create_dir(run.path("d")).unwrap();
        assert_eq!(run.read(), "1 2 3 4 5");
        run.crash_after(index);
        run.append("a", "grown\n");
        run.write("b", "late\n");
        assert_eq!(run.read(), format!("{replayed} grown late"));
        assert_eq!(run.history[8 - index].id, (0, 5));
        // A worker that knows only names must neither repeat `e` nor skip what follows.
        let name = parse_position(run.stored.position.as_ref().unwrap()).unwrap().name;
        assert!(name > *"e" && name < *"e ");
        run.crash_after(9 - index);
        assert_eq!(run.read(), "late");
    }
}

#[test]
fn a_file_that_disappears_with_lines_in_flight_does_not_pass_on_its_ids() {
    let mut run = Run::new(Kind::Directory);
    run.write("a", "1\n2\n");
    run.write("b", "3\n");
    run.read();
    run.crash_after(0);
    fs::remove_file(run.path("a")).unwrap();
    assert_eq!((run.read().as_str(), run.stored.id.0), ("3", 1));
    run.assert_warned("a: missing; read up to offset 2");
}

#[test]
fn renaming_linking_and_compressing_repeat_nothing() {
    for stops in [false, true] {
        let mut run = Run::new(Kind::Directory);
        run.write("a.part", "1\n");
        run.write("b", "1\n");
        assert_eq!(run.read(), "1 1");
        if stops {
            run.stop();
        }
        run.append("a.part", "2\n");
        run.rename("a.part", "a");
        symlink("a", run.path("latest")).unwrap();
        run.write("b.gz", gzip("1\n3\n"));
        fs::remove_file(run.path("b")).unwrap();
        run.write(".target", "4\n");
        symlink(".target", run.path("link")).unwrap();
        // After a restart, the file that was being read comes first.
        let expected = if stops { "3 2 4" } else { "2 3 4" };
        assert_eq!((run.read().as_str(), run.warnings.as_str()), (expected, ""));
    }
}

#[test]
fn bad_files_do_not_block_others() {
    let mut run = Run::new(Kind::Directory);
    run.write("a", b"PK\x03\x04 archive\n");
    symlink("nowhere", run.path("b")).unwrap();
    run.write("c", "1\n");
    assert_eq!(run.read(), "1");
    run.assert_warned("a: at offset 0: ZIP is not supported");
    run.assert_warned("b: No such file");
    run.write("a", "2\n");
    assert_eq!(run.read(), "2");
}

#[test]
fn many_files_are_remembered_in_bounded_space() {
    let mut run = Run::new(Kind::Directory);
    for prefix in ["z", "a"] {
        let names: Vec<_> = (0..CURSORS_MAX + 400).map(|it| format!("{prefix}{it:04}")).collect();
        tick();
        names.iter().rev().for_each(|name| run.append(name, format!("{name}\n")));
        let read = run.read();
        let mut read: Vec<_> = read.split(' ').collect();
        read.sort_unstable();
        assert!(read == names);
        run.stop();
        assert_eq!((run.read().as_str(), run.warnings.as_str()), ("", ""));
    }
    run.append("z0000", "grown\n");
    assert_eq!(run.read(), "grown");
    assert!(run.stored.detail.len() < 64 * CURSORS_MAX);
}

#[test]
fn lines_in_flight_keep_their_ids_when_their_file_is_compressed() {
    let mut run = Run::new(Kind::Directory);
    run.write("a", "1\n2\n");
    run.read();
    run.crash_after(0);
    run.write("a.gz", gzip("1\n2\n"));
    fs::remove_file(run.path("a")).unwrap();
    assert_eq!((run.read().as_str(), run.stored.id), ("2", (0, 2)));
}
