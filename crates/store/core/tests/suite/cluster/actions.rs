//! An operator's action leaves an event with its author and reason.

use quorate_core::{
    AccessChange, AccountName, Allocation, Command, Key, KeyRange, Kind, Level, MemberId,
    Operation, Origin, Pool, Request, Role, Stamp, State, Transaction, apply_request,
    fixtures::{accept, empty_state, every_kind, name, partition},
    internal::{
        MemberAction, Visible, limit_prefix, policy::PolicyCommand, report_memory, status::Report,
    },
    streams::notice,
};

use crate::keys::expiry::put_entry;

/// Applies a command, and returns the type and subject of each of its notices.
fn notices(state: &mut State, command: Command) -> String {
    let origin = Origin::new("operator", "a reason");
    let request = Request { origin: origin.clone(), ..command.into() };
    let applied = apply_request(state, Stamp::at(0), &request);
    applied.outcome.result.unwrap();
    assert_eq!(state.check(), Ok(()));

    let notices = applied.event.map(|it| notice::of_event(&it)).unwrap_or_default();
    assert!(notices.iter().all(|it| it.origin == origin));
    let lines = notices.iter().map(|it| format!("{} {}", it.kind.as_str(), it.subject));
    lines.collect::<Vec<_>>().join(", ")
}

#[test]
fn an_action_with_an_effect_has_a_notice() {
    let mut state = every_kind();
    let ids = || vec![partition("m/0"), partition("m/1")];
    let moves = vec![(partition("m/2"), Some(name("a")))];
    for (command, expected) in [
        (Command::PutPool { name: name("p"), pool: Pool::default() }, "pool_created p"),
        (Command::DeletePool { name: name("p") }, "pool_deleted p"),
        (
            Command::MovePartitions { moves, basis: Default::default() },
            "partition_move_planned m/2",
        ),
        (report_memory(MemberId(1), Some(1 << 30)), ""),
        // From here on, the store is full.
        (limit_prefix("", Some(1)), "quota_set "),
        (limit_prefix("a/", Some(9)), "quota_set a/"),
        (limit_prefix("a/", Some(9)), ""),
        (limit_prefix("a/", None), "quota_reset a/"),
        (Command::Policy(PolicyCommand::Cordon(name("absent"))), "worker_cordoned absent"),
        (Command::Policy(PolicyCommand::Cordon(name("absent"))), ""),
        (Command::Policy(PolicyCommand::Uncordon(name("absent"))), "worker_uncordoned absent"),
        (
            Command::Policy(PolicyCommand::Pin(ids(), None)),
            "partition_pinned m/0, partition_pinned m/1",
        ),
        (
            Command::Policy(PolicyCommand::Unpin(ids())),
            "partition_unpinned m/0, partition_unpinned m/1",
        ),
        (Command::RecordAction(MemberAction::Promoted(MemberId(4))), "member_promoted 4"),
    ] {
        assert_eq!(notices(&mut state, command), expected);
    }
}

#[test]
fn an_action_through_reserved_keys_has_a_notice() {
    let mut state = every_kind();
    let put = |key: &str| put_entry(&format!("networks/m/{key}"), "pending \n".into());
    let delete = |key: &str| Operation::Delete {
        range: KeyRange::Single(Key::entry(format!("networks/m/{key}"))),
        return_previous: false,
    };
    for (success, expected) in [
        (vec![put("suspend/pause")], "network_paused m"),
        (vec![put("suspend/pause")], ""),
        (vec![delete("suspend/pause")], "network_resumed m"),
        (vec![put("deploy/pending")], "network_change_requested m"),
        (vec![put("options")], "network_options_changed m"),
        (vec![put("position/p"), put("failed/p/1"), put("suspend/lock")], ""),
        (vec![delete("failed/p/1")], "dead_letter_removed m"),
        (vec![put("position/p"), delete("suspend/lock")], "network_state_changed m"),
        (vec![put("suspend/journal")], "network_state_changed m"),
    ] {
        let command = Command::Transaction(Transaction { success, ..Transaction::default() });
        assert_eq!(notices(&mut state, command), expected);
    }
}

#[test]
fn a_team_sees_the_actions_within_its_network_which_are_deleted_with_it() {
    let mut state = every_kind();
    let role = Role { permissions: ["read networks:m".parse().unwrap()].into() };
    accept(&mut state, &Command::SetAccess(AccessChange::PutRole { name: name("n"), role }));
    for ids in [&["m/0"][..], &["n/0"], &["m/1", "n/0"]] {
        let ids = ids.iter().copied().map(partition).collect();
        accept(&mut state, &Command::Policy(PolicyCommand::Pin(ids, None)));
    }
    let visible = Visible::to(&state, &AccountName::anonymous());
    let seen = |state: &State| -> Vec<String> {
        let keys = state.records_of(Kind::Action).map(|(key, _)| key);
        keys.filter(|it| visible.shows(state, it)).map(|it| it.text().into_owned()).collect()
    };
    assert_eq!(seen(&state), ["partition_pinned/m"]);
    accept(&mut state, &Command::DeleteNetwork { name: name("m") });
    assert!(seen(&state).is_empty());
}

#[test]
fn a_release_is_an_action_unless_its_holder_sends_it() {
    for (label, notices) in [("a", 0), ("operator", 1)] {
        let mut state = every_kind();
        let (id, _) = state.all::<Allocation>().next().unwrap();
        let command = Command::ReleaseAllocation { id, epoch: None };
        let request = Request { origin: Origin::new(label, ""), ..command.into() };
        let event = apply_request(&mut state, Stamp::at(0), &request).event.unwrap();
        assert_eq!(notice::of_event(&event).len(), notices);
    }
}

#[test]
fn below_level_11_an_action_takes_no_revision() {
    let mut state = empty_state();
    accept(&mut state, &Command::RaiseLevel { to: Level::new(10) });
    accept(&mut state, &limit_prefix("a/", Some(9)));
    accept(&mut state, &Command::Policy(PolicyCommand::Cordon(name("w"))));
    assert_eq!(state.revision().0, 0);
}

#[test]
fn notices_name_the_new_settings_of_a_pool_and_the_errors_of_owners() {
    let mut state = every_kind();
    let id = partition("m/0");
    let granted = state.partition(&id).unwrap().clone();
    let reports = vec![(id, Report::Failed(granted.epoch.unwrap(), "disk broken".into()))];
    let session = granted.owner.as_ref().unwrap().session;
    accept(&mut state, &Command::Policy(PolicyCommand::Report(session, reports)));

    let notices =
        state.history().from(state.history().oldest()).flat_map(|it| notice::of_event(it));
    let wanted =
        notices.filter(|it| ["pool_changed", "partition_error"].contains(&it.kind.as_str()));
    let expected = [
        r#"changed: {"units":{"gpu":["0","1","2","3"]}}"#,
        "on worker b: disk full",
        "worker a gave it back: disk broken",
    ];
    assert_eq!(wanted.map(|it| it.text).collect::<Vec<_>>(), expected);
}
