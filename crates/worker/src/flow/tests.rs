//! A process on one worker that sends to a process on another, which is about to move.

use quorate_core::{Epoch, Name, SessionId};

use super::{exchange::FrameError, *};
use crate::message::Origin;

struct Edge {
    sender: (Flow, ProcessId, LinkId),
    receiver: (Flow, ProcessId, LinkId),
}

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn run(process: &str, wiring: &Wiring) -> (Flow, ProcessId) {
    let caller = WindowLimits { messages_max: 10, bytes_max: 1_000 };
    let mut flow = Flow::new(FlowLimits { memory_bytes_max: 1_000, hops_max: 10, caller });
    let full = ProcessName { network: name("net"), process: name(process) };
    let id = flow.start(full, RunId(1));
    flow.wire(id, wiring);
    (flow, id)
}

fn message(id: u128) -> Message {
    let (key, data, origin) = (Bytes::new(), Bytes::new(), Origin::default());
    Message { id: MessageId(id), key, data, origin, hops: 1 }
}

fn receiver() -> PeerId {
    PeerId { worker: name("w2"), session: SessionId::default() }
}

impl Edge {
    /// An open edge, with one message that was received and not begun.
    fn with_a_message() -> Self {
        let epoch = Epoch::default();
        let (port, share) = ("out".into(), Share::Copy);
        let owner = Some((receiver(), epoch));
        let outlet = OutletWiring { to: name("sink"), port, share, window: None, owner };
        let inlet =
            InletWiring { from: name("source"), is_cyclic: false, epoch, unfinished_max: 9 };
        let sends = Wiring { instances: 1, outlets: vec![outlet], ..Wiring::default() };
        let receives = Wiring { instances: 1, inlets: vec![inlet], ..Wiring::default() };
        let ((mut from, source), (mut to, sink)) = (run("source", &sends), run("sink", &receives));
        let links = (from.link_up(Some(receiver())), to.link_up(None));
        let mut edge = Self { sender: (from, source, links.0), receiver: (to, sink, links.1) };
        edge.sender.0.hand_in(source, vec![Outgoing { port: "out".into(), message: message(1) }]);
        while edge.exchange() {}
        edge
    }

    /// What each has to say arrives at the other. False: nobody had anything to say.
    fn exchange(&mut self) -> bool {
        let from_receiver = self.receiver.0.take_frame(self.receiver.2, 1_000);
        let from_sender = self.sender.0.take_frame(self.sender.2, 1_000);
        let is_quiet = from_receiver.is_none() && from_sender.is_none();
        self.sender.0.take_in(self.sender.2, from_receiver.unwrap_or_default()).unwrap();
        self.receiver.0.take_in(self.receiver.2, from_sender.unwrap_or_default()).unwrap();
        !is_quiet
    }

    /// The receiver handles its message.
    fn handle(&mut self) {
        let (flow, sink, _) = &mut self.receiver;
        let work = flow.begin(*sink, 0, 1).remove(0);
        flow.handled(*sink, work.ticket, Ok(vec![]));
    }

    /// Waits until the sender confirms that it has heard everything. Asks again only when woken.
    fn wait_for_confirmation(&mut self) {
        loop {
            let (flow, sink, _) = &mut self.receiver;
            flow.confirm(&[*sink]);
            if flow.is_confirmed(&[*sink]) {
                return;
            }
            flow.park_move(Waker::noop());
            while self.receiver.0.take_wakers().is_empty() {
                assert!(self.exchange(), "it waits, and nothing happens any more");
            }
        }
    }

    fn has_received_everything(&mut self) -> bool {
        let events = self.sender.0.root_events(self.sender.1);
        events == [(1, RootEvent::Finished(None))]
    }
}

#[test]
fn a_sender_that_opens_its_edge_anew_is_asked_again_to_confirm() {
    let mut edge = Edge::with_a_message();
    edge.handle();
    let sink = edge.receiver.1;
    edge.receiver.0.prepare_move(&[sink]);
    edge.receiver.0.confirm(&[sink]);
    edge.sender.0.link_down(edge.sender.2);
    edge.receiver.0.link_down(edge.receiver.2);
    edge.sender.2 = edge.sender.0.link_up(Some(receiver()));
    edge.receiver.2 = edge.receiver.0.link_up(None);
    edge.wait_for_confirmation();
    assert!(edge.has_received_everything());
}

#[test]
fn what_was_confirmed_for_a_cancelled_move_does_not_count_for_the_next() {
    let mut edge = Edge::with_a_message();
    let sink = edge.receiver.1;
    edge.receiver.0.prepare_move(&[sink]);
    edge.receiver.0.confirm(&[sink]);
    // The sender confirms, but its answer is still on its way when the move is cancelled.
    edge.exchange();
    edge.receiver.0.cancel_move(&[sink]);
    edge.handle();
    edge.receiver.0.prepare_move(&[sink]);
    edge.wait_for_confirmation();
    assert!(edge.has_received_everything());
}

#[test]
fn what_was_finished_before_the_partition_came_needs_no_room() {
    let mut edge = Edge::with_a_message();
    edge.handle();
    let mut send = |first, unfinished| {
        let messages = (0..unfinished).map(message).collect();
        let batch = Batch { handle: 1, kept_from: first, after: 1, first, messages };
        let frame = Frame { batches: vec![batch], ..Frame::default() };
        edge.receiver.0.take_in(edge.receiver.2, frame)
    };
    assert_eq!(send(u64::MAX, 1), Err(FrameError::NumberTooLarge));
    let (unfinished, max) = (10, 9);
    assert_eq!(send(100, 10), Err(FrameError::WindowExceeded { unfinished, max }));
    assert_eq!(send(100, 9), Ok(()));
    assert_eq!(edge.receiver.0.begin(edge.receiver.1, 0, 10).len(), 9);
}

/// A flow in which every process is local.
fn local_flow() -> Flow {
    let caller = WindowLimits { messages_max: 10, bytes_max: 1_000 };
    let mut flow = Flow::new(FlowLimits { memory_bytes_max: 1 << 20, hops_max: 10, caller });
    flow.set_own_id(receiver());
    flow
}

fn start(flow: &mut Flow, process: &str, wiring: &Wiring) -> ProcessId {
    let id = flow.start(ProcessName { network: name("net"), process: name(process) }, RunId(1));
    flow.wire(id, wiring);
    id
}

fn wiring(from: &[&str], to: &[&str], instances: usize) -> Wiring {
    let epoch = Epoch::default();
    let inlet =
        |from: &&str| InletWiring { from: name(from), is_cyclic: false, epoch, unfinished_max: 99 };
    let outlet = |to: &&str| {
        let (port, owner) = ("out".into(), Some((receiver(), epoch)));
        OutletWiring { to: name(to), port, share: Share::Copy, window: None, owner }
    };
    let (inlets, outlets) = (from.iter().map(inlet).collect(), to.iter().map(outlet).collect());
    Wiring { epoch, instances, inlets, outlets }
}

fn submit(flow: &mut Flow, process: ProcessId, id: u128, key: &str) {
    let message = Message { key: key.to_owned().into(), ..message(id) };
    flow.hand_in(process, vec![Outgoing { port: "out".into(), message }]);
}

const SHARDS: [&str; 2] = ["a--shard-0-of-2", "a--shard-1-of-2"];

#[test]
fn a_reshard_redelivers_in_order_to_the_shard_that_has_the_key() {
    let mut flow = local_flow();
    let source = start(&mut flow, "source", &wiring(&[], &["a"], 1));
    // The empty key belongs to the first shard, and "1" to the second.
    (1..=4).zip(["", "1", "", "1"]).for_each(|(id, key)| submit(&mut flow, source, id, key));
    flow.wire(source, &wiring(&[], &SHARDS, 1));
    submit(&mut flow, source, 5, "1");
    let ids = SHARDS.map(|shard| {
        let shard = start(&mut flow, shard, &wiring(&["source"], &[], 1));
        flow.begin(shard, 0, 9).iter().map(|it| it.message.id.0).collect::<Vec<_>>()
    });
    assert_eq!(ids, [vec![1, 3], vec![2, 4, 5]]);
}

#[test]
fn a_shard_refuses_the_keys_of_another() {
    let mut flow = local_flow();
    let source = start(&mut flow, "source", &wiring(&[], &SHARDS[..1], 1));
    let shard = start(&mut flow, SHARDS[0], &wiring(&["source"], &[], 1));
    submit(&mut flow, source, 1, "1");
    assert_eq!(flow.begin(shard, 0, 9), []);
    assert!(matches!(flow.root_events(source)[0], (1, RootEvent::Finished(Some(_)))));
}

#[test]
fn the_output_of_a_new_shard_waits_for_what_was_begun_of_a_former_one() {
    let mut flow = local_flow();
    let sink = start(&mut flow, "sink", &wiring(&["a"], &[], 2));
    let former = start(&mut flow, "a", &wiring(&[], &["sink"], 1));
    submit(&mut flow, former, 1, "");
    let first = flow.begin(sink, 0, 1).remove(0);
    flow.stop(former);
    flow.wire(sink, &wiring(&SHARDS, &[], 2));
    let shard = start(&mut flow, SHARDS[1], &wiring(&[], &["sink"], 1));
    submit(&mut flow, shard, 1, "");
    assert_eq!(flow.begin(sink, 1, 1), []);
    flow.handled(sink, first.ticket, Ok(vec![]));
    assert_eq!(flow.begin(sink, 1, 1).len(), 1);
}

#[test]
fn keyed_targets_and_shards_use_all_their_instances() {
    for share in [Share::Key, Share::Copy] {
        let (mut flow, targets) =
            (local_flow(), if share == Share::Key { ["a", "b"] } else { SHARDS });
        let mut sends = wiring(&[], &targets, 1);
        sends.outlets.iter_mut().for_each(|outlet| outlet.share = share);
        let source = start(&mut flow, "source", &sends);
        (0..64).for_each(|id| submit(&mut flow, source, id, &format!("k{id}")));
        for target in targets {
            let id = start(&mut flow, target, &wiring(&["source"], &[], 2));
            assert!((0..2).all(|instance| !flow.begin(id, instance, 1).is_empty()), "{target}");
        }
    }
}

/// A caller whose messages are with a process that records its callers.
fn caller_with_messages(count: u64) -> Edge {
    let (port, share) = ("out".into(), Share::Copy);
    let owner = Some((receiver(), Epoch::default()));
    let outlet = OutletWiring { to: name("sink"), port, share, window: None, owner };
    let (mut to, sink) = run("sink", &Wiring { instances: 1, ..Wiring::default() });
    to.record_callers(sink);
    let mut from = Flow::new(to.limits);
    let process = ProcessName { network: name("net"), process: name("sink") };
    let caller = from.start_caller(process, CALLER);
    from.wire(caller, &Wiring { instances: 1, outlets: vec![outlet], ..Wiring::default() });
    for number in 1..=count {
        let origin = Origin::of_caller(CALLER.0, number, 0);
        let message = Message { origin, ..message(number.into()) };
        from.hand_in(caller, vec![Outgoing { port: "out".into(), message }]);
    }

    let links = (from.link_up(Some(receiver())), to.link_up(None));
    let mut edge = Edge { sender: (from, caller, links.0), receiver: (to, sink, links.1) };
    while edge.exchange() {}
    edge
}

const CALLER: RunId = RunId(7);

#[test]
fn a_callers_messages_wait_for_its_record_and_complete_a_redelivery() {
    // The window admits ten.
    let mut edge = caller_with_messages(11);
    let sink = edge.receiver.1;
    let redelivery = |edge: &mut Edge| edge.receiver.0.callers(sink)[0].redelivery;
    assert!(edge.receiver.0.callers(sink)[0].needs_record);
    assert!(edge.receiver.0.begin(sink, 0, 1).is_empty());

    edge.receiver.0.set_recorded(sink, CALLER, Receipts::new());
    assert_eq!(redelivery(&mut edge), Redelivery::Arriving);
    for _ in 0..10 {
        edge.handle();
    }
    while edge.exchange() {}
    assert_eq!(redelivery(&mut edge), Redelivery::Received);
    edge.handle();
    assert_eq!(redelivery(&mut edge), Redelivery::Finished);
}

#[test]
fn a_receipt_acknowledges_what_an_earlier_run_has_finished() {
    let mut edge = caller_with_messages(1);
    let (flow, sink, link) = &mut edge.receiver;
    flow.set_recorded(*sink, CALLER, Receipts::new());
    let work = flow.begin(*sink, 0, 1).remove(0);
    flow.link_down(*link);
    assert_eq!(flow.release_caller(*sink, CALLER), None, "its message is in progress");
    flow.answer(*sink, work.ticket, "yes".into());
    flow.handled(*sink, work.ticket, Ok(Vec::new()));
    let receipts = flow.release_caller(*sink, CALLER).unwrap();

    let mut edge = caller_with_messages(2);
    let (flow, sink, _) = &mut edge.receiver;
    flow.set_recorded(*sink, CALLER, receipts);
    assert_eq!(flow.begin(*sink, 0, 9).len(), 1, "only the new message is handled");
    while edge.exchange() {}
    let events = edge.sender.0.root_events(edge.sender.1);
    assert_eq!(events, [(1, RootEvent::Answered("yes".into())), (1, RootEvent::Finished(None))]);
}

#[test]
fn a_refused_redelivery_fails_beyond_the_window_and_spares_later_messages() {
    // The window admits ten.
    let mut edge = caller_with_messages(11);
    let (flow, sink, _) = &mut edge.receiver;
    flow.refuse_redelivery(*sink, CALLER);
    flow.set_recorded(*sink, CALLER, Receipts::new());
    while edge.exchange() {}
    let refusal = RootEvent::Finished(Some(crate::message::OUTCOME_UNKNOWN.into()));
    let events = edge.sender.0.root_events(edge.sender.1);
    assert_eq!(events, Vec::from_iter((1..=11).map(|number| (number, refusal.clone()))));

    let message = Message { origin: Origin::of_caller(CALLER.0, 12, 11), ..message(12) };
    edge.sender.0.hand_in(edge.sender.1, vec![Outgoing { port: "out".into(), message }]);
    while edge.exchange() {}
    assert_eq!(edge.receiver.0.begin(edge.receiver.1, 0, 99).len(), 1);
}
