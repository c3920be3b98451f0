//! Past ranges, leases and the floor, against states that were saved on the way.

use std::sync::Arc;

use super::*;
use crate::{
    ClusterId, Command, Identity, Kind, Level, Reply, RestoreEpoch, Stamp, State, apply,
    store::{checkpoint::Builder, hash, work::visited},
};

fn state() -> State {
    let mut state =
        State::new(Identity { cluster_id: ClusterId(7), restore_epoch: RestoreEpoch(0) });
    apply(&mut state, Stamp::at(0), &Command::RaiseLevel { to: Level::NEWEST });
    state
}

fn run(state: &mut State, command: EtcdCommand) -> Result<EtcdReply, Option<Fault>> {
    let result = apply(state, Stamp::at(0), &Command::Etcd(command)).outcome.result;
    assert_eq!(state.check(), Ok(()));
    match result.map_err(|it| Fault::of_rule(&it.rule))? {
        Reply::Etcd(reply) => Ok(reply),
        other => panic!("{other:?}"),
    }
}

fn write(state: &mut State, op: Op) -> Result<EtcdReply, Option<Fault>> {
    run(state, EtcdCommand::Txn(Txn::new(vec![], vec![op], vec![])))
}

fn put(key: &str, lease: i64) -> Op {
    let (key, value) = (Bytes::from(key.to_owned()), Some("v".into()));
    Op::Put { key, value, lease: Some(lease), return_previous: false }
}

fn all(state: &State, revision: Option<Revision>) -> Result<Vec<KeyValue>, Option<Fault>> {
    let op = Op::Range(KeyRange::all(Kind::Entry), Selection { revision, ..Selection::default() });
    match read(state, &Txn::new(vec![], vec![op], vec![])).map_err(|it| Fault::of_rule(&it.rule))? {
        EtcdReply::Txn { mut replies, .. } => match replies.remove(0) {
            EtcdReply::Range { found, .. } => Ok(found),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn grant(state: &mut State, id: i64) -> Result<i64, Option<Fault>> {
    match run(state, EtcdCommand::Grant { id, ttl_seconds: 0 })? {
        EtcdReply::Grant { id, ttl_seconds: 2 } => Ok(id),
        other => panic!("{other:?}"),
    }
}

fn revoke(state: &mut State, id: i64) {
    let id = session_of_lease(state, id).unwrap();
    apply(state, Stamp::at(0), &Command::CloseSession { id }).outcome.result.unwrap();
}

/// The state as a checkpoint brings it back.
fn reloaded(state: &State) -> State {
    let mut builder = Builder::new(state.summary()).at_level(state.level());
    for (key, record) in state.records_from(&Key::entry("")) {
        builder.record(key, record).unwrap();
    }
    for event in state.history().from(state.history().oldest()) {
        builder.event(Arc::clone(event)).unwrap();
    }
    builder.finish().unwrap()
}

#[test]
fn past_ranges_equal_the_states_that_were_also_after_their_leases_have_ended() {
    let (mut state, mut saved) = (state(), Vec::new());
    for step in 0..200_u64 {
        let (draw, key) = (hash::fold(1, [step]), |draw: u64| format!("k{}", draw % 7));
        let lease = -(draw >> 8 & 1).cast_signed() - 1;
        match (draw >> 16) % 8 {
            0 if session_of_lease(&state, lease).is_some() => revoke(&mut state, lease),
            0 | 1 => drop(grant(&mut state, lease)),
            2 => {
                let (start, end) = (key(draw).into(), key(draw >> 24).into());
                let keys = KeyRange::Bounds { kind: Kind::Entry, start, end };
                write(&mut state, Op::Delete { keys, return_previous: false }).unwrap();
            }
            3 | 4 => drop(write(&mut state, put(&key(draw), lease))),
            _ => drop(write(&mut state, put(&key(draw), 0)).unwrap()),
        }
        saved.push((state.revision(), all(&state, None).unwrap()));
    }
    assert!(saved.iter().any(|(_, found)| found.iter().any(|it| it.lease == -2)));
    for state in [reloaded(&state), state] {
        for (revision, found) in &saved {
            assert_eq!(all(&state, Some(*revision)).as_ref(), Ok(found), "{revision}");
        }
    }
}

fn range_reply(reply: Option<EtcdReply>) -> (Vec<KeyValue>, u64, bool) {
    match reply {
        Some(EtcdReply::Txn { mut replies, .. }) => range_reply(replies.pop()),
        Some(EtcdReply::Range { found, count, more, .. }) => (found, count, more),
        other => panic!("{other:?}"),
    }
}

/// Reads a range after some writes of the same transaction, and leaves the state unchanged.
fn read_after(
    state: &State,
    writes: &[Op],
    keys: &KeyRange,
    selection: &Selection,
) -> (Vec<KeyValue>, u64, bool) {
    let operations = [writes, &[Op::Range(keys.clone(), selection.clone())]].concat();
    range_reply(read(state, &Txn::new(vec![], operations, vec![])).ok())
}

/// Mostly puts keys, and sometimes deletes a range of them.
fn drawn_write(draw: u64) -> Op {
    let key = |draw: u64| format!("{:03}", draw % 1_000);
    if !(draw >> 32).is_multiple_of(8) {
        return put(&key(draw), 0);
    }
    let (start, end) = (key(draw).into(), key(draw + (draw >> 40) % 9).into());
    Op::Delete { keys: KeyRange::Bounds { kind: Kind::Entry, start, end }, return_previous: false }
}

/// A read without a limit walks its whole range, so it serves as the model.
#[test]
fn a_limited_read_equals_the_start_of_the_whole_range_and_has_its_count() {
    let mut state = state();
    let mut largest = 0;
    for step in 0..500_u64 {
        let draw = |what: u64| hash::fold(step, [what]);
        let writes: Vec<Op> = (0..1 + draw(0) % 12).map(|at| drawn_write(draw(100 + at))).collect();
        let bound = |what| Bytes::from(format!("{:03}", draw(what) % 1_000));
        let keys = match draw(1) % 3 {
            0 => KeyRange::all(Kind::Entry),
            1 => KeyRange::Prefix(Kind::Entry, bound(2).slice(..1)),
            _ => KeyRange::Bounds { kind: Kind::Entry, start: bound(2), end: bound(3) },
        };

        let now = state.revision().get();
        let bounds = |what| {
            let some = (draw(what) % (now + 3)).cast_signed() - 1;
            [[0, 0], [0, 0], [some, 0], [0, some]][usize::from(draw(what + 1).to_le_bytes()[0] % 4)]
        };
        let past = Revision(now.saturating_sub(draw(4) % 60).max(1));
        for revision in [None, (now > 0).then_some(past)] {
            for (sort, descends) in
                [(SortField::Key, false), (SortField::Created, false), (SortField::Created, true)]
            {
                let (modified, created) = (bounds(5), bounds(7));
                let whole = Selection {
                    revision,
                    sort,
                    descends,
                    modified,
                    created,
                    ..Selection::default()
                };
                let (mut found, count, _) = read_after(&state, &writes, &keys, &whole);
                largest = count.max(largest);

                let counted = Selection { count_only: true, ..whole.clone() };
                assert_eq!(read_after(&state, &writes, &keys, &counted), (vec![], count, false));

                let limit = 1 + draw(9).to_le_bytes()[0] % 40;
                let more = found.len() > limit.into();
                found.truncate(limit.into());
                let page = Selection { limit: limit.into(), ..whole };
                assert_eq!(
                    read_after(&state, &writes, &keys, &page),
                    (found, count, more),
                    "{step}"
                );
            }
        }
        let command = Command::Etcd(EtcdCommand::Txn(Txn::new(vec![], writes, vec![])));
        apply(&mut state, Stamp::at(0), &command).outcome.result.unwrap();
    }
    assert!(largest > 200, "the ranges had {largest} keys at most");
}

#[test]
fn a_page_and_the_ends_of_a_queue_visit_little_of_a_large_range() {
    let mut state = state();
    for number in 0..3_000_u64 {
        let key = format!("q/{:x}", hash::fold(number, [0]));
        let command = Command::Etcd(EtcdCommand::Txn(Txn::new(vec![], vec![put(&key, 0)], vec![])));
        apply(&mut state, Stamp::at(0), &command).outcome.result.unwrap();
    }
    let keys = KeyRange::Prefix(Kind::Entry, "q/".into());
    let oldest = Selection { sort: SortField::Created, limit: 1, ..Selection::default() };
    let page = Selection { limit: 10, revision: Some(Revision(2_995)), ..Selection::default() };
    read_after(&state, &[], &keys, &oldest);

    let before = visited();
    assert_eq!(read_after(&state, &[], &keys, &page).1, 2_995);
    assert_eq!(read_after(&state, &[put("q/new", 0)], &keys, &oldest).0[0].created, Revision(1));
    assert_eq!(newest_before(&state, &keys, Revision(1)), None);
    assert_eq!(newest_before(&state, &keys, Revision(3_000)).unwrap().created, Revision(2_999));
    assert!(visited() - before < 100, "{}", visited() - before);
}

#[test]
fn a_write_that_counts_too_many_keys_is_rejected_as_if_it_had_read_them() {
    let mut state = state();
    let limit = Key::setting(&"transaction_reads_max".parse().unwrap());
    crate::fixtures::accept(&mut state, &crate::fixtures::put(limit, Record::Setting("2".into())));
    for key in ["a", "b", "c", "d", "e"] {
        write(&mut state, put(key, 0)).unwrap();
    }

    let [whole, page] = [0, 1].map(|limit| {
        let read =
            Op::Range(KeyRange::all(Kind::Entry), Selection { limit, ..Selection::default() });
        let command = Command::Etcd(EtcdCommand::Txn(Txn::new(vec![], vec![read], vec![])));
        apply(&mut state, Stamp::at(0), &command).outcome.result.unwrap_err()
    });
    assert_eq!(page, whole);
}

#[test]
fn the_floor_hides_revisions_drops_none_and_survives_a_checkpoint() {
    let mut state = state();
    (0..3).for_each(|_| drop(write(&mut state, put("k", 0)).unwrap()));
    let mut compact = |to| run(&mut state, EtcdCommand::Compact(Revision(to)));
    assert_eq!(compact(4), Err(Some(Fault::FutureRevision)));
    assert_eq!(compact(2), Ok(EtcdReply::Compact));
    assert_eq!(compact(2), Err(Some(Fault::Compacted)));
    let state = reloaded(&state);
    assert_eq!((state.revision(), state.history().len()), (Revision(3), 3));
    assert_eq!(all(&state, Some(Revision(1))), Err(Some(Fault::Compacted)));
    assert_eq!(all(&state, Some(Revision(2))).unwrap()[0].version, 2);
    assert_eq!(oldest_start(&state), Revision(2));
}

#[test]
fn a_lease_id_names_one_session_and_is_free_when_that_has_ended() {
    let mut state = state();
    let derived = grant(&mut state, 0).unwrap();
    assert_eq!(grant(&mut state, derived + 1_000), Err(Some(Fault::LeaseExists)));
    assert_eq!(grant(&mut state, 5), Ok(5));
    assert_eq!(session_of_lease(&state, derived + 1), None, "it has the id 5 alone");
    let mut state = reloaded(&state);
    assert_eq!(grant(&mut state, 5), Err(Some(Fault::LeaseExists)));
    let session = state.session(session_of_lease(&state, 5).unwrap()).unwrap();
    assert_eq!(session.own_label(), "etcd lease 0000000000000005");
    revoke(&mut state, 5);
    assert_eq!(write(&mut state, put("k", 5)), Err(Some(Fault::LeaseNotFound)));
    assert_eq!(grant(&mut state, 5), Ok(5));
    assert_eq!(leases(&state).map(|it| lease_id(&state, it)).collect::<Vec<_>>(), [derived, 5]);
}

#[test]
fn an_imported_state_keeps_its_revisions_and_can_be_watched_from_the_raised_one() {
    let (key, value) = ("k".into(), "v".into());
    let entry =
        KeyValue { key, value, created: Revision(3), modified: Revision(8), version: 2, lease: 0 };
    let copy = imported(state().identity(), Revision(9), [entry.clone()]);
    assert_eq!((copy.check(), copy.revision()), (Ok(()), Revision(9)));
    let raised = reloaded(&crate::internal::restore::with_raised_revision(copy, Revision(1 << 40)));
    assert_eq!((raised.check(), all(&raised, None)), (Ok(()), Ok(vec![entry])));
    assert_eq!(all(&raised, Some(Revision(1_000_000))), Err(Some(Fault::Compacted)));
    assert!(oldest_start(&raised) <= raised.revision() && raised.sessions().len() == 0);
}

#[test]
fn a_lease_is_found_by_its_id_at_any_revision() {
    for revision in [1 << 40, (1 << 48) - 4, 1 << 52] {
        let mut state = crate::internal::restore::with_raised_revision(state(), Revision(revision));
        let ids = [(); 3].map(|()| grant(&mut state, 0).unwrap());
        let sessions = ids.map(|id| session_of_lease(&state, id).unwrap());
        assert_eq!(sessions.map(|session| lease_id(&state, session)), ids);
        assert_eq!(leases(&state).collect::<Vec<_>>(), sessions);
    }
}
