//! Links: their commands and records.

use quorate_core::{
    Command, ConnectionObservation, Edge, EdgeEnd, EdgeId, Epoch, Key, Link, LinkEnd, LinkId,
    LinkReport, LinkState, PeerReport, Record, RestoreEpoch, Revision, SessionId,
    fixtures::{name, partition},
    internal::{link::LinkCommand, policy::PolicyRecord},
};

use super::Golden;

pub(super) fn add(golden: &mut Golden) {
    let (restore, revision) = (RestoreEpoch(1), Revision(2));
    let (id, session, epoch) = (
        LinkId::new(name("a"), name("b")),
        SessionId { restore, revision },
        Epoch { restore, revision },
    );
    let seen = [ConnectionObservation::Up, ConnectionObservation::Broken("reset".into())];
    let reports = seen.map(|seen| LinkReport::new(id.clone(), epoch, seen)).into();
    let commands = [LinkCommand::Report(session, reports), LinkCommand::Forget(vec![id.clone()])];
    golden.add("links.commands", &commands.map(Command::Link));
    let links = LinkState::ALL.map(|state| {
        let (mut end, mut link) = (LinkEnd::default(), Link::default());
        (end.session, end.address, end.state, end.error) =
            (session, "a:1".into(), state, "reset".into());
        (end.since_ms, end.is_by_connection, end.broken_connections) = (3, true, 4);
        (link.from, link.to, link.epoch, link.connections) = (end.clone(), end, epoch, 5);
        (link.since_ms, link.breaks, link.down_ms, link.dead_ms) = (6, 7, 8, Some(9));
        Record::Link(link.into())
    });
    let mut policy = PolicyRecord::default();
    (policy.faults.of_sender, policy.faults.of_receiver, policy.faults.is_disputed) =
        (true, true, true);
    golden.add("links.records", &(Key::of::<Link>(&id), links, Record::Policy(policy.into())));

    let edge = EdgeId::new(EdgeEnd::Set(name("a")), EdgeEnd::Partition(partition("b/acme")));
    let peers = vec![PeerReport::new(partition("b/acme"), 74, ConnectionObservation::Up)];
    let commands = [
        LinkCommand::Connect(edge.clone()),
        LinkCommand::Disconnect(edge.clone()),
        LinkCommand::ReportPeers(session, peers),
    ];
    golden.add("links.of_sets.commands", &commands.map(Command::Link));
    let mut record = Edge::default();
    record.since_ms = 3;
    let mut link = Link::default();
    link.carries_sets = true;
    let records = [Record::Edge(record.into()), Record::Link(link.into())];
    golden.add("links.of_sets.records", &(Key::of::<Edge>(&edge), records));

    let mut link = Link::default();
    link.abandonments = 2;
    golden.add("links.of_sets.abandoned", &Record::Link(link.into()));
}
