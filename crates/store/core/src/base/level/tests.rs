//! The gate, from inside: a state below the released level shows what a command does that is too new.

use super::*;
use crate::{
    Applied, Call, ClusterId, Identity, Key, Operation, Record, Request, RestoreEpoch, Revision,
    Serial, SessionId, Stamp, Transaction, apply, apply_request,
};

fn state() -> State {
    State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) })
}

fn put(key: Key, record: Record) -> Command {
    let put = Operation::Put { key, record, return_previous: false };
    Command::Transaction(Transaction { success: vec![put], ..Transaction::default() })
}

fn reason(applied: &Applied) -> Option<Reason> {
    applied.outcome.result.as_ref().err().map(|rejection| rejection.reason)
}

#[test]
fn levels_are_numbered_without_a_gap() {
    assert_eq!(Level::OLDEST.get(), 5);
    for (pair, next) in LEVELS.windows(2).zip(6..) {
        assert_eq!(pair[1].0, Level(next));
    }
    assert!(LEVELS.iter().all(|(_, brought)| !brought.is_empty()));
}

#[test]
fn who_says_nothing_knows_the_released_level() {
    for number in [None, Some(0), Some(4), Some(5)] {
        assert_eq!(Level::told(number), Level::OLDEST);
    }
    assert_eq!(Level::told(Some(7)), Level(7));
    assert_eq!(Level::told(Some(1_000)), Level(u8::MAX));
}

#[test]
fn what_is_too_new_is_refused_and_not_kept() {
    let mut state = state();
    let at = Stamp::at(1);
    apply(&mut state, at, &Command::OpenSession { ttl_ms: 10_000, label: String::new() });
    let session = SessionId { restore: RestoreEpoch(0), revision: Revision(1) };
    let command = put(Key::entry("k"), Record::Entry("v".into()));
    let call = Call { session, serial: Serial(1), acknowledged: Serial(0), digest: 7 };
    let request = Request { call: Some(call), ..Request::from(command.clone()) };

    state.level = Level(Level::OLDEST.get() - 1);
    let before = state.hash();
    for applied in [apply(&mut state, at, &command), apply_request(&mut state, at, &request)] {
        assert_eq!(reason(&applied), Some(Reason::LevelTooLow));
        assert!(applied.event.is_none());
    }
    assert_eq!((state.hash(), state.kept_reply(&call)), (before, None));

    // The one command that may come early, and the same request again.
    let raise = Command::RaiseLevel { to: Level::NEWEST };
    assert_eq!(reason(&apply(&mut state, at, &raise)), None);
    assert_eq!(state.level(), Level::NEWEST);
    assert_eq!(reason(&apply_request(&mut state, at, &request)), None);
    assert!(state.kept_reply(&call).is_some());
}

#[test]
fn a_command_needs_what_it_holds() {
    let setting = crate::SETTINGS[0].name;
    let known = put(Key::setting(&crate::Name::new(setting).unwrap()), Record::Setting("1".into()));
    assert_eq!(known.since(), Level::OLDEST);
    assert_eq!(Command::RaiseLevel { to: Level(9) }.since(), Level(9));
    assert_eq!(Command::RaiseLevel { to: Level(0) }.since(), Level(6), "the command is as new");
}
