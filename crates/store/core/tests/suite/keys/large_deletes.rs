//! Deletions through etcd's API beyond the limits of a command, and what watches learn of them.

use bytes::Bytes;
use quorate_core::{
    Command, Key, KeyRange, Kind, Level, Reason, Record, State,
    fixtures::{self, accept, empty_state, name},
    internal::{
        etcd::{EtcdCommand, Op, Txn},
        may_trim_much,
        watch::missed_nothing,
    },
};

use crate::keys::expiry::{run, state};

pub(crate) fn prefix(text: &'static str) -> KeyRange {
    KeyRange::Prefix(Kind::Entry, text.into())
}

pub(crate) fn txn(operations: impl IntoIterator<Item = Op>) -> Command {
    Command::Etcd(EtcdCommand::Txn(Txn::new(vec![], operations.into_iter().collect(), vec![])))
}

pub(crate) fn delete(text: &'static str) -> Op {
    Op::Delete { keys: prefix(text), return_previous: false }
}

pub(crate) fn fill(state: &mut State, prefix: &str, keys: usize, bytes: usize) {
    let value = Bytes::from(vec![0; bytes]);
    for number in 0..keys {
        let key = Key::entry(format!("{prefix}{number}"));
        accept(state, &fixtures::put(key, Record::Entry(value.clone().into())));
    }
}

pub(crate) fn set(state: &mut State, setting: &str, value: &str) {
    accept(state, &fixtures::put(Key::setting(&name(setting)), Record::Setting(value.into())));
}

#[test]
fn a_large_delete_is_one_event_that_is_trimmed_in_the_background() {
    for (keys, bytes) in [(110_000, 1), (800, 100_000)] {
        let mut state = state();
        fill(&mut state, "a/", keys, bytes);
        accept(&mut state, &txn([delete("a/")]));
        assert!(state.is_empty());
        assert_eq!(state.history().get(state.revision()).unwrap().changes.len(), keys);
        assert!(!may_trim_much(&state, state.time_ms()));
        assert_eq!(may_trim_much(&state, u64::MAX), keys > 800);
        set(&mut state, "history_bytes_max", "0");
        assert!(!may_trim_much(&state, u64::MAX));
    }
}

#[test]
fn a_delete_beyond_the_history_compacts_only_the_watches_that_it_concerns() {
    for (keys, bytes) in [(600, 1), (70, 1 << 20)] {
        let mut state = state();
        set(&mut state, "command_changes_max", "1000");
        fill(&mut state, "a/", keys, bytes);
        fill(&mut state, "c/", keys, bytes);
        ["b/", "d/"].into_iter().for_each(|prefix| fill(&mut state, prefix, 1, 1));
        let from = state.revision().next();
        accept(&mut state, &txn([delete("d/")]));
        run(&mut state, 0, &txn([delete("c/"), delete("a/")])).unwrap();
        assert_eq!((state.revision(), state.len(), state.history().len()), (from.next(), 2, 0));
        let resumes = ["a/", "b/", "c/", "d/"].map(|it| missed_nothing(&state, [prefix(it)], from));
        assert_eq!(resumes, [false, true, false, false]);
        for key in (0..keys).flat_map(|n| [format!("a/{n}"), format!("c/{n}")]) {
            assert!(!missed_nothing(&state, [KeyRange::Single(Key::entry(key))], from.next()));
        }
        assert!(missed_nothing(&state, [prefix("a/")], state.revision().next()));
    }
}

#[test]
fn level_8_keeps_its_limits() {
    for limit in ["transaction_reads_max", "command_changes_max"] {
        let mut state = empty_state();
        accept(&mut state, &Command::RaiseLevel { to: Level::new(8) });
        fill(&mut state, "a/", 3, 1);
        set(&mut state, limit, "2");
        assert_eq!(run(&mut state, 0, &txn([delete("a/")])), Err(Reason::LimitExceeded));
    }
}
