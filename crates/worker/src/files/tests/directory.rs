//! Files that arrive in a directory in any order.

use std::{ffi::OsString, os::unix::fs::symlink};

use super::*;
use crate::files::{
    ledger::{CURSORS_MAX, Ledger, parse_position},
    source::{decode_detail, encode_detail},
    stat::Stat,
};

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

/// A source that has crashed in its second batch, with the lines 3 to 7 in flight. Each line is its message's number.
fn crashed_in_three_files() -> Run {
    let mut run = Run::new(Kind::Directory);
    run.write("0", "1\n");
    assert_eq!(run.read(), "1");
    run.write("a", "2\n3\n4\n");
    run.write("b", "5\n6\n");
    run.write("c", "7\n");
    assert_eq!(run.read(), "2 3 4 5 6 7");
    run.crash_after(1);
    run
}

#[test]
fn a_replay_keeps_the_ids_of_intact_files_when_earlier_files_were_removed() {
    for (removed, replayed) in [("a", "5 6 7"), ("b", "3 4 7"), ("a b", "7")] {
        let mut run = crashed_in_three_files();
        for name in removed.split(' ') {
            fs::remove_file(run.path(name)).unwrap();
        }
        run.history.clear();
        assert_eq!(run.read(), replayed);
        run.assert_warned("missing; read up to offset");

        let ids: Vec<_> = run.history.iter().map(|stored| stored.id).collect();
        let expected: Vec<(u32, u32)> =
            replayed.split(' ').map(|line| (0, line.parse().unwrap())).collect();
        assert_eq!(ids, expected, "without {removed}");
    }
}

#[test]
fn a_crash_while_lost_lines_are_skipped_keeps_later_ids_and_the_offset_of_the_missing_file() {
    let mut run = crashed_in_three_files();
    run.rename("a", ".a");
    let first = run.poll().unwrap().items.remove(0);
    assert_eq!(run.store(first), None);
    run.stop();
    assert_eq!((run.read().as_str(), run.stored.id), ("5 6 7", (0, 7)));

    run.rename(".a", "a");
    assert_eq!(run.read(), "3 4");
}

#[test]
fn the_last_file_of_a_batch_does_not_pass_on_its_ids_when_it_is_removed() {
    let mut run = crashed_in_three_files();
    fs::remove_file(run.path("c")).unwrap();
    assert_eq!((run.read().as_str(), run.stored.id), ("3 4 5 6", (0, 6)));
    run.write("d", "new\n");
    assert_eq!((run.read().as_str(), run.stored.id), ("new", (1, 7)));
}

/// The layouts that release 0.6.0 reads and writes.
type ReleasedCursor = (u64, (u64, u64, u64), u64, u64);
type ReleasedLedger =
    (BTreeMap<OsString, ReleasedCursor>, Vec<(OsString, u64)>, OsString, (OsString, u64, u64, u64));

#[test]
fn a_ledger_that_an_earlier_release_has_rewritten_is_replayed() {
    // It has no numbers, so the lines after a removed file get fresh ids.
    for (is_removed, replayed, id) in [(false, "3 4 5 6 7", (0, 7)), (true, "5 6 7", (1, 5))] {
        let mut run = crashed_in_three_files();
        let ledger: ReleasedLedger = decode_detail(&run.stored.detail).unwrap();
        run.stored.detail = encode_detail(&ledger);
        if is_removed {
            fs::remove_file(run.path("a")).unwrap();
        }
        assert_eq!((run.read().as_str(), run.stored.id), (replayed, id));
    }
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

const MANY: usize = CURSORS_MAX + 400;

/// A source that has read more files than its ledger holds. The hidden file `.late` is older than all.
fn after_many_files() -> Run {
    let mut run = Run::new(Kind::Directory);
    run.write(".late", "late\n");
    tick();
    let names: Vec<_> = (0..MANY).map(|it| format!("f{it:04}")).collect();
    names.iter().rev().for_each(|name| run.write(name, format!("{name}\n")));
    assert!(run.read() == names.join(" "));
    assert!(!run.stored.cursors.is_empty() && run.stored.detail.len() < 64 * CURSORS_MAX);
    run
}

#[test]
fn among_many_files_only_new_lines_are_read() {
    for stops in [false, true] {
        let mut run = after_many_files();
        if stops {
            run.stop();
        }
        run.rename(".late", "a");
        File::open(run.path("f0000")).unwrap().set_modified(SystemTime::now()).unwrap();
        run.append("f0001", "grown\n");
        run.rename("f0002", "renamed");
        run.write("f0003.gz", gzip("f0003\n"));
        fs::remove_file(run.path("f0003")).unwrap();
        assert_eq!(run.read(), "late grown");
        run.stop();
        assert_eq!((run.read().as_str(), run.warnings.as_str()), ("", ""));
    }
}

#[test]
fn a_crash_among_many_files_replays_the_unfinished_lines_with_their_ids() {
    let mut run = after_many_files();
    for index in [CURSORS_MAX - 1, CURSORS_MAX + 100, CURSORS_MAX + 300] {
        run.crash_after(index);
        assert_eq!(run.read().split(' ').count(), MANY - index - 1);
        assert_eq!(run.stored.id, (0, u32::try_from(MANY).unwrap()));
    }
}

#[test]
fn stored_cursors_end_with_their_files_or_a_rewind() {
    let mut run = after_many_files();
    run.stop();
    for number in 2..MANY {
        fs::remove_file(run.path(&format!("f{number:04}"))).unwrap();
    }
    assert_eq!((run.read().as_str(), run.stored.cursors.len()), ("", 2));
    run.stop();
    run.stored.position = None;
    run.stored.detail = Bytes::new();
    assert_eq!((run.read().as_str(), run.stored.cursors.len()), ("f0000 f0001", 0));
}

#[test]
fn the_watermark_of_an_earlier_release_becomes_cursors() {
    let mut run = Run::new(Kind::Directory);
    run.write(".late", "late\n");
    run.write("b", "1\n");
    run.write("c.gz", gzip("2\n"));
    run.write("d", "3\n");
    assert_eq!(run.read(), "1 2 3");
    run.write("e", "4\n");
    assert_eq!(run.read(), "4");
    run.stop();
    let mut ledger: Ledger = decode_detail(&run.stored.detail).unwrap();
    for name in ["b", "c.gz", "d"] {
        ledger.cursors.remove(std::ffi::OsStr::new(name));
        ledger.watermark.include(name.as_ref(), &Stat::at(&run.path(name)).unwrap());
    }
    run.stored.detail = encode_detail(&ledger);

    tick();
    run.rename(".late", "a");
    assert_eq!(run.read(), "late");
    run.stop();
    run.append("b", "grown\n");
    run.settle("c.gz");
    run.settle("d");
    assert_eq!((run.read().as_str(), run.warnings.as_str()), ("grown", ""));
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
