//! Tests of all controllers on partitions that need resources of a pool or of their workers.

mod networks;
mod partitions;
mod workers;

use quorate_core::{
    AllocationId, AllocationState, Command, Level, Owner, Partition, PartitionNeeds, PoolChange,
    Reply, SessionId, SetCommand, ShardSetOptions, Stamp, TenantChange, Term, apply,
    fixtures::{accept, name, open_session, partition, resources},
    internal::{
        lease::{Acquire, PoolCommand},
        policy::PolicyCommand,
        shard_set::{ShardSet, WorkerOptions},
        status::Abilities,
    },
};
use quorate_plan::internal::describe_holds;

use super::Cluster;

impl Cluster {
    /// The pool `p` with this many licences, all of which the tenant `vip` may claim.
    fn with_pool(licences: u64) -> Self {
        let mut cluster = Self::at(Level::NEWEST);
        let mut change = PoolChange::default();
        change.capacity = [(name("licence"), licences)].into();
        change.tenants =
            ["team", "vip"].map(|tenant| (name(tenant), TenantChange::default())).into();
        change.tenants.get_mut(&name("vip")).unwrap().guarantee = change.capacity.clone();
        change.grace_ms = Some(5_000);
        cluster.submit(Command::Pool(PoolCommand::Create(name("p"), Box::new(change))));
        cluster
    }

    /// Also the set `ingest`, whose partitions `t0`, `t1`, and so on take one licence each.
    fn licensed(licences: u64, partitions: u32) -> Self {
        let mut cluster = Self::with_pool(licences);
        cluster.create_licensed(None);
        let names: Vec<String> = (0..partitions).map(|number| format!("t{number}")).collect();
        cluster.change(&names.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        cluster
    }

    fn create_licensed(&mut self, count: Option<u32>) {
        let mut options = ShardSetOptions::default();
        options.needs = [(name("licence"), 1)].into();
        options.pool = Some(name("p"));
        options.tenant = Some(name("team"));
        self.submit(Command::Set(SetCommand::Create { name: name("ingest"), count, options }));
    }

    fn submit(&mut self, command: Command) -> Reply {
        let stamp = Stamp { time_ms: self.state.time_ms(), term: Term(1) };
        let reply = apply(&mut self.state, stamp, &command).outcome.result.unwrap();
        assert_eq!(self.state.check(), Ok(()));
        reply
    }

    fn configure(&mut self, edit: impl FnOnce(&mut ShardSetOptions)) {
        let mut options = ShardSetOptions::default();
        edit(&mut options);
        self.policy(PolicyCommand::Configure(name("ingest"), options));
    }

    fn set_licences(&mut self, licences: u64) {
        let mut change = PoolChange::default();
        change.capacity = [(name("licence"), licences)].into();
        self.submit(Command::Pool(PoolCommand::Set(name("p"), Box::new(change))));
    }

    /// Adds partitions to `ingest` that also need GPUs.
    fn add_with_gpus(&mut self, names: &[&str], gpus: u64) {
        let mut needs = PartitionNeeds::default();
        needs.needs = [(name("gpu"), gpus)].into();
        let names = names.iter().map(|&added| added.to_owned()).collect();
        self.submit(Command::Set(SetCommand::Add { name: name("ingest"), names, needs }));
    }

    /// Starts a worker of `ingest` that has this many named GPUs.
    fn join_with_gpus(&mut self, identity: &str, gpus: u32) -> Owner {
        let set = ShardSet::find(&self.state, &name("ingest")).unwrap();
        let session = open_session(&mut self.state, identity);
        let options = WorkerOptions {
            identity: Some(identity.to_owned()),
            units: [(name("gpu"), (0..gpus).map(|gpu| gpu.to_string()).collect())].into(),
            ..WorkerOptions::default()
        };
        let registration = set.registration(&format!("{identity}:1"), &options, session).unwrap();
        let worker = registration.name.clone();
        accept(&mut self.state, &registration.with_units(options.units));
        self.policy(PolicyCommand::Declare(session, Abilities::new(false, true)));
        Owner { worker, session }
    }

    fn expire(&mut self, id: SessionId) {
        self.submit(Command::ExpireSession { id, term: Term(1) });
    }

    /// Queues a job that needs licences.
    fn queue_job(&mut self, tenant: &str, licences: u64) -> Job {
        let session = open_session(&mut self.state, "job");
        let amount = resources([("licence", licences)]);
        let request =
            Acquire { pool: name("p"), tenant: name(tenant), amount, priority: 0, session };
        match self.submit(Command::Pool(PoolCommand::Acquire(request))) {
            Reply::RequestAllocation { id } => Job { id, session },
            other => panic!("{other:?}"),
        }
    }

    fn runs(&self, job: &Job) -> bool {
        matches!(self.state.allocation(&job.id).unwrap().state, AllocationState::Granted(_))
    }

    /// Counts the licences that are granted or being revoked.
    fn licences_in_use(&self) -> u128 {
        self.state.pool_use(&name("p")).map_or(0, |used| used.granted.get(&name("licence")))
    }

    /// Returns the partitions that have an owner.
    fn owned(&self) -> Vec<String> {
        let owned = self.state.all::<Partition>().filter(|(_, found)| found.owner.is_some());
        owned.map(|(id, _)| id.to_string()).collect()
    }

    /// Returns the policy and the text of a partition's first hold.
    fn hold(&self, id: &str) -> (&'static str, String) {
        let id = partition(id);
        let hold =
            describe_holds(&self.state, self.state.time_ms(), |other| *other == id).remove(0);
        (hold.policy, hold.text)
    }

    /// Checks that neither this leader nor a new one writes anything more.
    #[track_caller]
    fn assert_at_rest(&mut self) {
        let revision = self.state.revision();
        self.run(10);
        self.leader = super::Leader::default();
        self.run(10);
        assert_eq!(self.state.revision(), revision);
        assert_eq!(self.state.check(), Ok(()));
    }
}

/// A lease of a session.
struct Job {
    id: AllocationId,
    session: SessionId,
}
