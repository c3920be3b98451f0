//! Past reads and proofs, against the states and events that were saved on the way.

use std::sync::Arc;

use super::{deletions::INTERVALS_MAX, *};
use crate::{
    Command, Event, Key, KeyRange, Kind, Level, Operation, Record, Revision, Stamp, State,
    Transaction, apply,
    fixtures::{self, accept, empty_state, name},
    store::{checkpoint::Builder, hash},
};

fn state(level: Level, history_bytes: u64) -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: level });
    let limit = Record::Setting(history_bytes.to_string().into());
    accept(&mut state, &fixtures::put(Key::setting(&name("history_bytes_max")), limit));
    state
}

fn run(state: &mut State, success: Vec<Operation>) -> Option<Arc<Event>> {
    let command = Command::Transaction(Transaction { success, ..Transaction::default() });
    let applied = apply(state, Stamp::at(0), &command);
    applied.outcome.result.unwrap();
    applied.event
}

fn put(key: &str) -> Operation {
    let record = Record::Entry(vec![0].into());
    Operation::Put { key: Key::entry(key.to_owned()), record, return_previous: false }
}

fn delete(range: KeyRange) -> Operation {
    Operation::Delete { range, return_previous: false }
}

fn prefix(text: &str) -> KeyRange {
    KeyRange::Prefix(Kind::Entry, text.to_owned().into())
}

fn reloaded(state: &State) -> State {
    let mut builder = Builder::new(state.summary()).at_level(state.level());
    state.records_from(&Key::entry("")).for_each(|(key, it)| builder.record(key, it).unwrap());
    state
        .history()
        .from(state.summary().oldest)
        .for_each(|it| builder.event(Arc::clone(it)).unwrap());
    builder.finish().unwrap()
}

/// Draws keys below `keys`. Some are so long that the summary cannot distinguish them.
struct Draws {
    last: u64,
    keys: u64,
}

impl Draws {
    fn below(&mut self, bound: u64) -> u64 {
        self.last = hash::fold(self.last, [1]);
        self.last % bound
    }

    fn key(&mut self) -> String {
        let number = self.below(self.keys);
        format!("{}{number}", "x".repeat(if number.is_multiple_of(9) { 127 } else { 0 }))
    }

    fn range(&mut self) -> KeyRange {
        let (kind, key) = (Kind::Entry, self.key());
        match self.below(7) {
            0 | 1 => KeyRange::Single(Key::entry(key)),
            2 | 3 => prefix(&key),
            4 => KeyRange::Bounds { kind, end: format!("{key}5").into(), start: key.into() },
            5 => KeyRange::Bounds { kind, start: key.into(), end: "".into() },
            _ => KeyRange::Bounds { kind, start: key.into(), end: self.key().into() },
        }
    }

    fn write(&mut self, state: &mut State) -> Option<Arc<Event>> {
        let operations = match self.below(3) {
            0 => vec![delete(self.range())],
            _ => (0..=self.below(40)).map(|_| put(&self.key())).collect(),
        };
        run(state, operations)
    }
}

#[test]
fn past_records_and_topics_equal_a_scan() {
    let (mut state, mut saved) = (state(Level::NEWEST, 200_000), Vec::new());
    let mut draws = Draws { last: 1, keys: 150 };
    for _ in 0..200 {
        let Some(event) = draws.write(&mut state) else { continue };
        saved.push(state.clone());
        for past in saved.iter().rev().take(60) {
            let range = draws.range();
            let found = records_at(&state, &range, past.revision()).map(Vec::from_iter);
            let is_covered = past.revision().next() >= state.history().oldest();
            assert_eq!(found, is_covered.then(|| past.range(&range).collect()));
            let topic = Topic::of_range(range.clone());
            let selected = topic.changes(&state, &event).filter(|it| range.contains(&it.key));
            assert!(selected.eq(event.changes.iter().filter(|it| range.contains(&it.key))));
        }
    }
    assert!(state.history().oldest() > Revision(100));
}

#[test]
fn no_proof_hides_a_change() {
    for keys in [300, 20_000] {
        let (mut state, mut events, mut proofs) = (state(Level::NEWEST, 20_000), Vec::new(), 0);
        let (mut draws, mut peak) = (Draws { last: keys, keys }, 0);
        for round in 0..400 {
            // Small deletions first fill the summary. Large ones then absorb its intervals.
            if round < 200 && round % 10 == 0 {
                events.extend(run(&mut state, (0..50).map(|_| put(&draws.key())).collect()));
                events.extend(run(&mut state, vec![delete(prefix(""))]));
            }
            events.extend(draws.write(&mut state));
            peak = peak.max(state.deletions.count());
            let oldest = state.history().oldest();
            for _ in 0..20 {
                let from = Revision(oldest.0.saturating_sub(1 + draws.below(12)));
                let range = draws.range();
                if missed_nothing(&state, [range.clone()], from) {
                    let lost = events.iter().filter(|it| (from..oldest).contains(&it.revision));
                    let missed = lost.flat_map(|it| &it.changes).find(|it| range.contains(&it.key));
                    assert_eq!(missed, None, "{range:?} from {from}");
                    proofs += 1;
                }
            }
        }
        assert!(proofs > 1_000, "{proofs}");
        assert_eq!(peak == INTERVALS_MAX, keys == 20_000);
    }
}

#[test]
fn a_quiet_prefix_between_busy_ones_stays_provable_after_a_restart_but_not_after_a_restore() {
    let mut state = state(Level::NEWEST, 0);
    run(&mut state, vec![put("/registry/config/a"), put("/registry/config/b")]);
    run(&mut state, vec![delete(prefix("/registry/config/b"))]);
    let (deleted_at, quiet) = (state.revision(), [prefix("/registry/config/"), prefix("absent")]);
    for number in 0..1_500 {
        for busy in ["/registry/bindings/", "/registry/events/", "lock/"] {
            run(&mut state, vec![put(&format!("{busy}{:x}", hash::fold(0, [number])))]);
            run(&mut state, vec![delete(prefix(busy))]);
        }
    }
    let state = reloaded(&state);
    assert!(missed_nothing(&state, quiet.clone(), deleted_at.next()));
    assert!(!missed_nothing(&state, quiet.clone(), deleted_at));
    assert!(!missed_nothing(&state, [prefix("lock/")], deleted_at.next()));
    assert!(!missed_nothing(&state.without_history(), quiet, deleted_at.next()));
}

#[test]
fn what_was_compacted_below_level_9_is_not_provable() {
    let mut state = state(Level::new(8), 0);
    for operation in [put("a"), delete(prefix("a")), put("b")] {
        run(&mut state, vec![operation]);
    }
    assert_eq!(state.deletions.count(), 0);
    accept(&mut state, &Command::RaiseLevel { to: Level::NEWEST });
    run(&mut state, vec![put("b")]);
    assert!(!missed_nothing(&state, [prefix("a")], Revision(3)));
    assert!(missed_nothing(&state, [prefix("a")], Revision(4)));
}
