//! Entries with a time to live: against a model, and with clocks, quotas, retries and restores.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};
use quorate_core::{
    Call, Command, Entry, Identity, Key, KeyRange, Level, Operation, Reason, Record, Request,
    RestoreEpoch, Serial, Stamp, State, Transaction, apply, apply_request,
    fixtures::{accept, empty_state, open_session},
    internal::{
        expiry::{EXPIRED_KEYS_MAX, ExpiryCommand, Ttls, expires_at_ms, next_expiry_ms},
        limit_prefix, store_quota,
    },
};

use crate::store::checkpoint::Pieces;

pub(crate) const EXPIRE: Command = Command::Expiry(ExpiryCommand::Expire);

pub(crate) fn state() -> State {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(9) });
    state
}

pub(crate) fn put(key: &str) -> Operation {
    put_entry(key, "v".into())
}

pub(crate) fn put_entry(key: &str, entry: Entry) -> Operation {
    let (key, record) = (Key::entry(key.to_owned()), Record::Entry(entry));
    Operation::Put { key, record, return_previous: false }
}

fn delete(key: &str) -> Operation {
    Operation::Delete {
        range: KeyRange::Single(Key::entry(key.to_owned())),
        return_previous: false,
    }
}

/// A transaction of operations with their TTLs.
pub(crate) fn write(operations: impl IntoIterator<Item = (Operation, u64)>) -> Command {
    let (mut transaction, mut ttls) = (Transaction::default(), Ttls::default());
    (transaction.success, ttls.success) = operations.into_iter().unzip();
    ttls.command(transaction)
}

/// Applies a command, and checks that the result survives a checkpoint.
pub(crate) fn run(state: &mut State, time_ms: u64, command: &Command) -> Result<(), Reason> {
    let result = apply(state, Stamp::at(time_ms), command).outcome.result;
    assert_eq!(state.check(), Ok(()));
    let loaded = Pieces::of(state).stored().build_at(state.level()).unwrap();
    assert_eq!((loaded.check(), next_expiry_ms(&loaded)), (Ok(()), next_expiry_ms(state)));
    assert!(loaded.into_records().eq(state.records_from(&Key::entry(""))));
    result.map(drop).map_err(|it| it.reason)
}

fn deadline(state: &State, key: &'static str) -> Option<u64> {
    expires_at_ms(state, &Key::entry(key))
}

proptest! {
    #![proptest_config(crate::cases(64))]

    #[test]
    fn the_last_write_of_a_key_decides(steps in vec(vec(("[a-d]", 0..6_u64), 0..4), 1..40)) {
        const DELETE: u64 = 5;
        let (mut state, mut model) = (state(), BTreeMap::<String, Option<u64>>::new());
        for (now, step) in (10..).zip(steps) {
            let command = if step.is_empty() {
                model.retain(|_, at| at.is_none_or(|at| at > now));
                EXPIRE
            } else {
                write(step.into_iter().map(|(key, ttl)| {
                    if ttl == DELETE {
                        model.remove(&key);
                        return (delete(&key), 0);
                    }
                    model.insert(key.clone(), (ttl > 0).then_some(now + ttl));
                    (put(&key), ttl)
                }))
            };
            run(&mut state, now, &command).unwrap();
            let found = state.records().map(|(key, _)| (key.text().to_string(), expires_at_ms(&state, key)));
            prop_assert_eq!(&found.collect::<BTreeMap<_, _>>(), &model);
        }
    }
}

#[test]
fn batches_are_bounded_by_keys_and_bytes() {
    let mut state = state();
    let large = |key| (put_entry(key, vec![0; 600_000].into()), 1);
    run(&mut state, 10, &write(["x", "y", "z"].map(large))).unwrap();
    run(&mut state, 10, &write((0..600).map(|n| (put(&n.to_string()), 2)))).unwrap();
    for left in [601, 601 - EXPIRED_KEYS_MAX, 0] {
        run(&mut state, 20, &EXPIRE).unwrap();
        assert_eq!(state.len(), left);
    }
    assert_eq!(store_quota(&state).used_bytes, 0);
}

#[test]
fn a_clock_that_was_ahead_neither_keeps_nor_shortens_keys() {
    let mut state = state();
    run(&mut state, 1_000, &write([(put("before"), 900_000)])).unwrap();
    run(&mut state, 500_000, &write([(put("ahead"), 100)])).unwrap();
    run(&mut state, 2_000, &write([(put("after"), 100)])).unwrap();
    run(&mut state, 2_010, &EXPIRE).unwrap();
    run(&mut state, 2_050, &Command::SetClockBack { to_ms: 2_050 }).unwrap();
    let deadlines = ["before", "ahead", "after"].map(|key| deadline(&state, key));
    assert_eq!(deadlines, [901_000, 2_150, 2_100].map(Some));
}

#[test]
fn deadlines_count_against_quotas_and_a_full_store_refreshes_and_expires() {
    for prefix in ["", "k"] {
        let mut state = state();
        run(&mut state, 10, &write([(put("k1"), 5), (put("k2"), 0)])).unwrap();
        let full = limit_prefix(prefix, Some(store_quota(&state).used_bytes));
        run(&mut state, 10, &full).unwrap();
        assert_eq!(run(&mut state, 11, &write([(put("k2"), 5)])), Err(Reason::QuotaExceeded));
        run(&mut state, 12, &write([(put("k1"), 5)])).unwrap();
        run(&mut state, 17, &EXPIRE).unwrap();
        run(&mut state, 18, &write([(put("k2"), 5)])).unwrap();
    }
}

#[test]
fn neither_a_retry_nor_a_restore_moves_a_deadline() {
    let mut state = state();
    let session = open_session(&mut state, "");
    let bound = put_entry("bound", Entry { value: "v".into(), session: Some(session) });
    let call = Some(Call { session, serial: Serial(1), acknowledged: Serial(0), digest: 0 });
    let request = Request { call, ..write([(put("a"), 100), (bound, 100)]).into() };
    for now in [10, 50] {
        apply_request(&mut state, Stamp::at(now), &request).outcome.result.unwrap();
    }
    let identity = Identity { restore_epoch: RestoreEpoch(9), ..state.identity() };
    let mut state = state.restored(identity);
    run(&mut state, 109, &EXPIRE).unwrap();
    assert_eq!((deadline(&state, "a"), deadline(&state, "bound")), (Some(110), None));
}

#[test]
fn invalid_ttls_and_older_levels_are_rejected() {
    for invalid in [(put("a"), u64::MAX), (delete("a"), 1)] {
        assert_eq!(run(&mut state(), 10, &write([invalid])), Err(Reason::InvalidField));
    }
    assert_eq!(run(&mut empty_state(), 10, &write([(put("a"), 1)])), Err(Reason::LevelTooLow));
}
