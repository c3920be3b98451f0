//! Wires up the components and background tasks around openraft.

use std::{
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};

use quorate_core::ClusterId;
use quorate_storage::{Checkpoints, Published, internal::read_errors};
use tokio::sync::{Semaphore, watch};

use super::Replica;
use crate::{
    consensus::{
        Raft,
        clock_keeper::ClockKeeper,
        compaction::Compaction,
        contact::{self, Contact},
        electorate::Electorate,
        forward::{Forwarder, Links},
        heartbeat,
        key_expiry::KeyExpiry,
        level_gate::LevelGate,
        membership::{
            AddressKeeper, AddressParts, LevelKeeper, Members, MembersParts,
            rivals::{Rivals, RivalsParts},
        },
        mesh,
        peer::Serving,
        proposer::{self, Proposer},
        reachability::Reachability,
        readiness::Readiness,
        reads::{self, Reads},
        stall::StallDetector,
        step_down::{self, StepDown},
        succession::Succession,
        takeover::{Leaderless, Takeover},
        ticker::Ticker,
    },
    session::{self, Sessions},
    store::{CATCHING_UP, Parts},
};

/// Maximum log entries in flight per lane. Behind a full window, commands miss the followers' next fsync, so it must
/// cover the entries that a busy leader makes during a commit with slow disks.
const ENTRIES_IN_FLIGHT: usize = 16;

impl Replica {
    /// Starts all components between callers, peers and openraft.
    pub(super) fn start_parts(
        &self,
        raft: Raft,
        cluster: ClusterId,
        checkpoints: Checkpoints,
        published: &Arc<Published>,
    ) -> (Parts, Serving) {
        let (tasks, stop, me) = (&self.tasks, &self.stop, self.config.node.id);
        let heard = self.heard.clone();
        let timing = contact::Timing {
            limit: self.config.raft.contact_max(),
            every: self.config.raft.heartbeat() / 2,
        };
        let acks = self.acknowledgements.clone();
        let contact =
            Contact::start(raft.clone(), heard.clone(), acks, timing, tasks, stop.clone());
        let gate = Arc::new(LevelGate::new(published.clone(), self.local_identity.level_min()));
        let proposer =
            self.start_proposer(raft.clone(), cluster, contact.clone(), published, gate.clone());
        let reads = self.start_reads((raft.clone(), gate.clone()), cluster);
        let members = Members::new(self.members(
            &raft,
            cluster,
            (&proposer, &reads),
            &contact,
            published,
            gate,
        ));
        self.bound_log(&members, checkpoints.clone());
        self.send_heartbeats(&members);
        let settings = self.config.settings.clone();
        tasks.spawn(
            LevelKeeper::new(members.clone(), self.clock.clone(), settings).run(stop.clone()),
        );
        let keeper = ClockKeeper::new(members.clone(), self.clock.clone());
        tasks.spawn_critical("clock", keeper.run(stop.clone()));
        let (clock, writer) = (self.clock.clone(), proposer.clone());
        let expiry = KeyExpiry { published: published.clone(), proposer: writer, clock };
        tasks.spawn_critical("expiry of keys", expiry.run(stop.clone()));
        self.keep_addresses(&members);
        tasks.spawn_critical("connections", mesh::keep(members.clone(), stop.clone()));
        let leaderless = self.supervise_leaders(&members);
        let rivals = self.start_rivals(&members);
        let sessions = self.start_sessions(&members, rivals.clone());
        let confirmed = self.learned.confirmed.clone();
        let disk = Arc::new(StallDetector::new(&self.config.raft, checkpoints.clone(), confirmed));
        let serving = Serving {
            disk: disk.clone(),
            cluster,
            raft: raft.clone(),
            checkpoints,
            heard,
            leaderless,
            proposer: proposer.clone(),
            reads: reads.clone(),
            keeper: Arc::new(sessions.keeper().clone()),
            install_idle_max: Duration::from_millis(self.config.raft.install_idle_ms_max),
            members: members.clone(),
        };
        let separate = self.seeded.as_ref().map(|seeded| seeded.context.state.separate.clone());
        let parts = Parts {
            me,
            cluster,
            raft,
            proposer,
            reads,
            contact,
            transport: self.environment.transport.clone(),
            acknowledgements: self.acknowledgements.clone(),
            rivals,
            separate: separate.unwrap_or_default(),
            pending: self.start_readiness(&members, disk.clone()),
            disk,
            deliveries: self.deliveries.clone(),
            read_errors: read_errors(&serving.checkpoints).clone(),
            members,
            sessions,
            tasks: tasks.clone(),
            contact_max: self.config.raft.contact_max(),
            leader_wait_max: self.config.raft.leader_wait_max(),
            reads_asked: AtomicU64::new(0),
        };
        (parts, serving)
    }

    fn members(
        &self,
        raft: &Raft,
        cluster: ClusterId,
        (proposer, reads): (&Proposer, &Reads),
        contact: &Contact,
        published: &Arc<Published>,
        gate: Arc<LevelGate>,
    ) -> MembersParts {
        MembersParts {
            me: self.config.node.id,
            cluster,
            cluster_name: self.config.cluster.name.to_string(),
            raft: raft.clone(),
            proposer: proposer.clone(),
            reads: reads.clone(),
            contact: contact.clone(),
            published: published.clone(),
            level_known: self.storage.level(),
            gate,
            old_peers: self.local_identity.old_peers().clone(),
            transport: self.environment.transport.clone(),
            tasks: self.tasks.clone(),
            contact_max: self.config.raft.contact_max(),
            ticker: Ticker::new(self.config.raft.heartbeat()),
            turn: Semaphore::new(1),
        }
    }

    /// Starts the tasks that replace a failed or unfit leader, whether it is this member or
    /// another.
    fn supervise_leaders(&self, members: &Members) -> Arc<Leaderless> {
        let (tasks, stop, heard) = (&self.tasks, &self.stop, self.heard.clone());
        let succession = Succession {
            members: members.clone(),
            heard: heard.clone(),
            silence_max: self.config.raft.silence_max(),
        };
        tasks.spawn_critical("succession", succession.run(stop.clone()));
        let reachability = Reachability { members: members.clone(), heard };
        tasks.spawn_critical("reachability", reachability.run(stop.clone()));
        let step_down = StepDown {
            raft: members.raft.clone(),
            acknowledgements: self.acknowledgements.clone(),
            deliveries: self.deliveries.clone(),
            heard: self.heard.clone(),
            electorate: Electorate(members.clone()),
            ticker: members.ticker,
            limits: step_down::Limits::of(&self.config.raft),
        };
        tasks.spawn_critical("step-down", step_down.run(stop.clone()));
        let leaderless = Arc::<Leaderless>::default();
        let takeover = Takeover { members: members.clone(), leaderless: leaderless.clone() };
        tasks.spawn_critical("takeover", takeover.run(stop.clone()));
        leaderless
    }

    fn start_rivals(&self, members: &Members) -> Arc<Rivals> {
        let parts = RivalsParts {
            storage: self.storage.clone(),
            disk: self.environment.disk.clone(),
            clock: self.environment.clock.clone(),
            direct: self.transport.clone(),
            configured: self.config.cluster.peers().into_iter().map(|(_, it)| it).collect(),
            address: self.config.own_address().peer,
        };
        let rivals = Arc::new(Rivals::new(members.clone(), parts));
        self.peer.set_rivals(rivals.clone());
        rivals
    }

    /// Returns what this member waits for before it is ready.
    fn start_readiness(
        &self,
        members: &Members,
        disk: Arc<StallDetector>,
    ) -> watch::Sender<Option<&'static str>> {
        let pending = watch::Sender::new(Some(CATCHING_UP));
        let readiness = Readiness {
            members: members.clone(),
            confirmed: self.learned.confirmed.clone(),
            deliveries: self.deliveries.clone(),
            disk,
            pending: pending.clone(),
            stall_max: self.config.raft.stall_max(),
        };
        self.tasks.spawn_critical("readiness", readiness.run(self.stop.clone()));
        pending
    }

    fn start_sessions(&self, members: &Members, rivals: Arc<Rivals>) -> Sessions {
        Sessions::start(session::Parts {
            raft: members.raft.clone(),
            cluster: members.cluster,
            published: members.published.clone(),
            proposer: members.proposer.clone(),
            reads: members.reads.clone(),
            contact: members.contact.clone(),
            transport: members.transport.clone(),
            rivals,
            wait_max: members.contact_max,
            tasks: self.tasks.clone(),
            stop: self.stop.clone(),
        })
    }

    /// Starts the task that tracks address changes of members.
    fn keep_addresses(&self, members: &Members) {
        let own = match &self.seeded {
            Some(seeded) => seeded.context.own.subscribe(),
            None => watch::channel(self.config.own_address()).1,
        };
        let parts = AddressParts {
            transport: self.transport.clone(),
            directory: self.directory.clone(),
            announced: self.learned.announced.clone(),
            own,
            configured: self.config.cluster.peers(),
            process: self.local_identity.process(),
        };
        let keeper = AddressKeeper::new(members.clone(), parts);
        self.tasks.spawn_critical("addresses", keeper.run(self.stop.clone()));
    }

    fn start_proposer(
        &self,
        raft: Raft,
        cluster: ClusterId,
        contact: Contact,
        published: &Arc<Published>,
        gate: Arc<LevelGate>,
    ) -> Proposer {
        let links = Links::new(
            raft.clone(),
            contact.clone(),
            self.environment.transport.clone(),
            Forwarder { cluster, member: self.config.node.id },
            self.config.raft.call_max(),
            self.tasks.clone(),
            self.stop.clone(),
        );
        let clock = self.clock.clone();
        let limits = self.limits();
        let space = self.storage.space();
        let dispatcher =
            proposer::Dispatcher::new(raft, links, clock, contact, limits, space, &self.tasks);
        dispatcher.start(published.clone(), gate, self.stop.clone())
    }

    fn start_reads(&self, raft: (Raft, Arc<LevelGate>), cluster: ClusterId) -> Reads {
        let (transport, round_max) =
            (self.environment.transport.clone(), self.config.raft.call_max());
        let (acknowledgements, stop) = (self.acknowledgements.clone(), self.stop.clone());
        reads::start(raft, acknowledgements, transport, cluster, round_max, &self.tasks, stop)
    }

    fn send_heartbeats(&self, members: &Members) {
        let (raft, confirmed, stop) = (&members.raft, &self.learned.confirmed, &self.stop);
        let beating =
            heartbeat::keep(raft.clone(), confirmed.clone(), members.ticker, stop.clone());
        self.tasks.spawn_critical("heartbeats", beating);
        let saving = confirmed.clone().keep(raft.clone(), stop.clone());
        self.tasks.spawn_critical("confirmations", saving);
    }

    fn bound_log(&self, members: &Members, checkpoints: Checkpoints) {
        let (raft, published) = (members.raft.clone(), members.published.clone());
        let (confirmed, config) = (self.learned.confirmed.clone(), self.config.raft.clone());
        let deliveries = self.deliveries.clone();
        let compaction = Compaction { raft, checkpoints, published, confirmed, deliveries, config };
        self.tasks.spawn_critical("compaction", compaction.run(self.stop.clone()));
    }

    fn limits(&self) -> proposer::Limits {
        proposer::Limits {
            queue: self.config.limits.proposals_max,
            batch: self.config.raft.batch_commands_max,
            batch_bytes: self.config.raft.batch_bytes_max,
            in_flight: ENTRIES_IN_FLIGHT,
        }
    }
}
