//! Invariants of links:
//!
//! - from feature level 10, each pair of workers with a connection between their partitions has a link that counts them;
//! - a link names the sessions and addresses of its workers, and one that carries nothing is broken or remembers a failure;
//! - no connection is up while an end reports it, or its whole link, as broken.

use std::collections::BTreeMap;

use crate::{
    base::{
        key::{ConnectionId, Key},
        level::WITH_LINKS,
    },
    connections::{
        connection::{ConnectionState, ConnectionStatus},
        link::{Link, LinkId, LinkState},
    },
    registry::policy::{self, PolicyId},
    store::{invariant::Report, state::State},
};

pub(crate) fn check(state: &State, report: &mut Report) {
    if state.level() < WITH_LINKS {
        return;
    }
    super::edge::check(state, report);

    let carrier = |id: &ConnectionId| {
        let [from, to] = id.ends().map(|it| Some(state.partition(&it)?.owner.clone()?.worker));
        Some(LinkId::new(from?, to?))
    };
    // The connections, and those that each end has reported as broken.
    let mut counts = BTreeMap::<LinkId, [u32; 3]>::new();
    for (id, status) in state.all::<ConnectionStatus>() {
        let Some(link) = carrier(&id) else { continue };
        let direct = state.value::<Link>(&Key::of::<Link>(&link)).and_then(Link::direct);
        let is_cut = direct.is_some_and(|it| it.state == LinkState::Broken);
        let is_up = status.state == ConnectionState::Up;
        report.require(
            !(is_cut && is_up),
            &id,
            format_args!("is not up on the broken link {link}"),
        );
        counts.entry(link).or_default()[0] += 1;
    }
    for (id, record) in policy::all(state) {
        let PolicyId::Connection(id) = id else { continue };
        let is_down =
            state.connection_status(&id).is_some_and(|it| it.state != ConnectionState::Up);
        report.require(is_down, &id, format_args!("has faults only while it is down"));
        if let Some([_, of_sender, of_receiver]) = carrier(&id).and_then(|it| counts.get_mut(&it)) {
            *of_sender += u32::from(record.faults.of_sender);
            *of_receiver += u32::from(record.faults.of_receiver);
        }
    }
    for (id, link) in state.all::<Link>() {
        let counted = [link.connections, link.from.broken_connections, link.to.broken_connections];
        let expected = counts.remove(&id).unwrap_or_default();
        report.require(
            counted == expected,
            &id,
            format_args!("counts {counted:?} instead of {expected:?}"),
        );
        let is_needed = link.is_used() || link.is_troubled();
        report.require(is_needed, &id, format_args!("has a use"));
        for (name, end) in [(&id.from, &link.from), (&id.to, &link.to)] {
            let worker = state.worker(name);
            let is_current = worker
                .is_some_and(|it| it.session == Some(end.session) && it.address == end.address);
            report.require(is_current, &id, format_args!("has the session and address of {name}"));
        }
        let is_past = link.since_ms <= state.time_ms();
        report.require(is_past, &id, format_args!("is so since {} ms, in the past", link.since_ms));
    }
    for id in counts.keys() {
        report.require(false, id, format_args!("connections have their link"));
    }
}
