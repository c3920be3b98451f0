//! Who may watch a view, and what a gap in the history hides from it.

use quorate_core::{
    AccessChange, AccountName, Holder, Reason, RequestAllocation, Role,
    fixtures::{self, accept, chain, every_kind, name, partition, resources},
};

use super::*;

#[test]
fn a_watch_that_can_show_nothing_is_refused_like_its_list() {
    let account = AccountName::new("reader").unwrap();
    let is_allowed = |permission: &str, filter: &Filter| {
        let mut state = every_kind();
        let role = Role { permissions: [permission.parse().unwrap()].into() };
        let roles = [name("role")].into();
        accept(&mut state, &Command::SetAccess(AccessChange::PutRole { name: name("role"), role }));
        accept(
            &mut state,
            &Command::SetAccess(AccessChange::PutAccount { name: account.clone(), roles }),
        );
        let selection = Selection::new(filter.clone(), Level::NEWEST);
        let answer = selection.authorized(&state, Some(account.clone()));
        answer.inspect_err(|denial| assert_eq!(denial.reason, Reason::PermissionDenied)).is_ok()
    };

    let of_worker = Filter { worker: Some(name("a")), ..Filter::default() };
    let of_network = Filter { network: Some(name("n")), ..Filter::default() };
    let of_partition = Filter { partition: Some(partition("n/0")), ..Filter::default() };
    for condition in [Filter::default(), of_worker, of_network, of_partition] {
        for kind in [Kind::Route, Kind::Path, Kind::Grant] {
            let filter = Filter { kinds: vec![kind], ..condition.clone() };
            assert!(!is_allowed("read workers", &filter), "{filter:?}");
            assert_eq!(is_allowed("read pools:n", &filter), kind == Kind::Grant, "{filter:?}");
            assert_eq!(is_allowed("read networks:n", &filter), kind != Kind::Grant, "{filter:?}");
        }
    }
}

#[test]
fn a_gap_of_partitions_hides_only_the_grants_that_they_have_held() {
    let mut state = every_kind();
    accept(&mut state, &Command::ApplyNetwork(chain("large", 2_000)));
    let request = RequestAllocation {
        pool: name("n"),
        tenant: name("t"),
        amount: resources([("gpu", 1)]),
        priority: 0,
        holder: Holder::Partition(partition("m/0")),
        epoch: None,
    };
    accept(&mut state, &Command::RequestAllocation(request.clone()));
    let limit = Record::Setting("200000".into());
    accept(&mut state, &fixtures::put(Key::setting(&name("history_bytes_max")), limit));

    let can_resume = |mut state: State| {
        // The deletion is not the first event, or it would leave the history and no gap.
        let wait = |state: &mut State| {
            let put = fixtures::put(Key::entry("key"), Record::Entry("value".into()));
            apply(state, Stamp::at(state.time_ms() + 6_000), &put);
        };
        wait(&mut state);
        wait(&mut state);
        let from = state.revision().next();
        accept(&mut state, &Command::DeleteNetwork { name: name("large") });
        wait(&mut state);
        wait(&mut state);
        assert!(state.history().oldest() > from, "the deletion has become a gap");

        let filter =
            Filter { kinds: vec![Kind::Grant], key_prefix: "n/".into(), ..Filter::default() };
        Selection::new(filter, Level::NEWEST).can_start_at(from, &state)
    };
    assert!(can_resume(state.clone()));

    let holder = Holder::Partition(partition("large/0"));
    accept(&mut state, &Command::RequestAllocation(RequestAllocation { holder, ..request }));
    assert!(!can_resume(state));
}
