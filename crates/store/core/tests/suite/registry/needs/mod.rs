//! Partitions that need resources of a pool or of their workers.

mod networks;
mod walk;

use quorate_core::{
    Allocation, AllocationId, AllocationState, Command, Epoch, Holder, Key, Owner, Partition,
    PartitionId, PartitionNeeds, PartitionState, PoolChange, Preemption, Reason, Reply,
    RequestAllocation, Revocation, SetCommand, ShardSetOptions, Stamp, TenantChange, apply,
    fixtures::{name, register_member_with, resources},
    internal::{
        is_evicted,
        lease::{ALLOWANCE_MS, PoolCommand, Units},
        needs::{Awaited, Clearance, holding_of, is_outdated},
        policy::PolicyCommand,
        room::{Lack, Room},
        shard_set::{ShardSet, WorkerOptions, has_options, is_registered},
        status::{Abilities, Report},
    },
};

use super::{World, assign, change, configure, delete, id, pin, report, resize, set};

const NOTHING: Result<Reply, quorate_core::Rejection> = Ok(Reply::Changed { changed: 0 });
const GRACE_MS: u64 = 30_000;

fn units(resource: &str, names: &[&str]) -> Units {
    [(name(resource), names.iter().map(ToString::to_string).collect())].into()
}

fn set_pool(edit: impl FnOnce(&mut PoolChange)) -> Command {
    let mut change = Box::<PoolChange>::default();
    edit(&mut change);
    Command::Pool(PoolCommand::Set(name("p"), change))
}

fn need(resource: &str, amount: u64) -> Command {
    configure(|options| options.needs = [(name(resource), amount)].into())
}

fn add(text: &str, edit: impl FnOnce(&mut PartitionNeeds)) -> Command {
    let mut needs = PartitionNeeds::default();
    edit(&mut needs);
    Command::Set(SetCommand::Add { name: set(), names: vec![text.to_owned()], needs })
}

fn with_gpus(identity: &str, gpus: &[&str]) -> WorkerOptions {
    let units = if gpus.is_empty() { Units::new() } else { units("gpu", gpus) };
    WorkerOptions {
        identity: Some(identity.into()),
        units,
        is_resizable: true,
        ..Default::default()
    }
}

/// Returns an address on a machine that no other worker has.
fn own_address(options: &WorkerOptions) -> String {
    format!("{}:1", options.identity.as_deref().unwrap())
}

fn admit(text: &str) -> Command {
    Command::Policy(PolicyCommand::Admit(vec![(id(text), None)]))
}

impl World {
    /// The pool `p` has the licences `l1` to `l4` and no tenants, and each shard needs one.
    fn licensed(count: Option<u32>) -> Self {
        let mut world = Self::new(13, count);
        world.run(&Command::Pool(PoolCommand::Create(name("p"), Box::default())));
        world.run(&set_pool(|pool| pool.units = units("licence", &["l1", "l2", "l3", "l4"])));
        world.run(&configure(|options| options.pool = Some(name("p"))));
        world.run(&need("licence", 1));
        world
    }

    /// Like `licensed`, and the worker `a` serves the shard `x`. The worker `b` is idle.
    fn serving() -> (Self, Owner, Owner) {
        let mut world = Self::licensed(None);
        world.run(&change(&["x"], &[]));
        let [a, b] = ["a", "b"].map(|worker| world.worker(worker, &["0", "1"]));
        world.distribute();
        let epoch = world.grant("x", &a);
        world.run(&report(&a, "x", Report::Serving(epoch)));
        (world, a, b)
    }

    /// Registers a worker that reports when it serves, so that its planned releases pass the gate.
    fn worker(&mut self, identity: &str, gpus: &[&str]) -> Owner {
        let options = with_gpus(identity, gpus);
        let owner = register_member_with(&mut self.state, "s", &own_address(&options), &options);
        let abilities = Abilities::new(true, false);
        self.run(&Command::Policy(PolicyCommand::Declare(owner.session, abilities)));
        owner
    }

    fn registration_again(&self, owner: &Owner, options: &WorkerOptions) -> Command {
        self.registration_at(&own_address(options), owner, options)
    }

    fn registration_at(&self, address: &str, owner: &Owner, options: &WorkerOptions) -> Command {
        let set = ShardSet::find(&self.state, &set()).unwrap();
        let registration = set.registration(address, options, owner.session).unwrap();
        registration.with_units(options.units.clone())
    }

    fn partitions(&self) -> Vec<(PartitionId, Partition)> {
        self.state.all::<Partition>().map(|(id, partition)| (id, partition.clone())).collect()
    }

    /// Reconciles all partitions, as the leader does.
    fn require(&mut self) {
        let partitions = self.partitions().into_iter().map(|(id, _)| id).collect();
        self.run(&Command::RequireAllocations { partitions });
    }

    /// Reconciles all partitions, and grants what fits.
    fn distribute(&mut self) {
        self.require();
        let ids = self.state.all::<Allocation>().map(|(id, _)| id).collect();
        self.run(&Command::GrantAllocations { ids });
    }

    #[track_caller]
    fn required(&self, id: &PartitionId) -> (AllocationId, Allocation) {
        let required = self.state.required_by(id).next().unwrap();
        (required.clone(), Allocation::clone(self.state.allocation(required).unwrap()))
    }

    fn allocation_state(&self, text: &str) -> &'static str {
        self.required(&id(text)).1.state.as_str()
    }

    #[track_caller]
    fn required_grant(&self, id: &PartitionId) -> (AllocationId, Epoch) {
        let (required, allocation) = self.required(id);
        (required, allocation.grant().unwrap().epoch)
    }

    fn preemption(&self, id: &PartitionId) -> Command {
        let (id, epoch) = self.required_grant(id);
        let why = Preemption { request: id.clone(), tenant: name("t"), resource: name("licence") };
        Command::RevokeAllocations { revocations: vec![Revocation { id, epoch, why }] }
    }

    #[track_caller]
    fn release(&mut self, id: &PartitionId) {
        let epoch = self.state.partition(id).unwrap().epoch.unwrap();
        self.run(&Command::ReleasePartition { id: id.clone(), epoch });
    }

    /// Returns the units that an owner was told, such as `gpu=0,1 licence=l1`.
    fn units(&self, id: &PartitionId) -> String {
        let units = holding_of(&self.state, id).map(|it| it.units()).unwrap_or_default();
        let texts = units.iter().map(|(resource, names)| format!("{resource}={}", names.join(",")));
        texts.collect::<Vec<_>>().join(" ")
    }

    fn awaited(&self, id: &PartitionId) -> Option<Awaited> {
        Clearance::of(&self.state).awaited(id)
    }

    fn wait(&mut self, ms: u64) {
        let at = Stamp::at(self.state.time_ms() + ms);
        apply(&mut self.state, at, &Command::GrantAllocations { ids: Vec::new() });
    }
}

#[test]
fn a_shard_is_assigned_only_with_its_grant_and_its_owner_is_told_all_units() {
    let mut world = World::licensed(None);
    world.run(&add("x", |own| own.needs = [(name("gpu"), 1)].into()));
    let a = world.worker("a", &["0", "1"]);
    assert_eq!(world.partition("x").demand, resources([("gpu", 1), ("shards", 1)]));
    assert_eq!(world.awaited(&id("x")), Some(Awaited::Update));
    assert_eq!(world.attempt(&assign("x", &a)), NOTHING);

    world.require();
    let (required, allocation) = world.required(&id("x"));
    assert_eq!(allocation.amount, resources([("licence", 1)]));
    assert_eq!(world.awaited(&id("x")), Some(Awaited::Grant(required)));
    assert_eq!(world.attempt(&assign("x", &a)), NOTHING);

    world.distribute();
    let epoch = world.grant("x", &a);
    assert_eq!(world.units(&id("x")), "gpu=0 licence=l1");
    let holding = world.state.get(&Key::of::<quorate_core::Holding>(&id("x"))).unwrap();
    assert_eq!(holding.created, epoch.revision);
}

#[test]
fn a_need_outside_the_pool_fits_only_a_worker_that_has_enough_of_it() {
    let mut world = World::new(13, Some(3));
    world.run(&need("gpu", 1));
    world.require();
    let plain = world.worker("plain", &[]);
    let a = world.worker("a", &["0", "1"]);
    assert_eq!(world.attempt(&assign("0", &plain)), NOTHING);
    let lack = Room::of(&world.state).lack(&id("0"), &plain.worker);
    assert_eq!(lack, Some(Lack::Resource(name("gpu"))));
    let refusal = world.attempt(&pin("0", &plain)).unwrap_err();
    assert_eq!(refusal.message, "worker s.plain has too little gpu for it");

    let grant = |text| quorate_core::Grant { partition: id(text), owner: a.clone() };
    let all = Command::AssignPartitions { grants: ["0", "1", "2"].map(grant).into() };
    assert_eq!(world.attempt(&all), Ok(Reply::Changed { changed: 2 }));
    assert_eq!(["0", "1"].map(|text| world.units(&id(text))), ["gpu=0", "gpu=1"]);

    world.release(&id("0"));
    world.grant("2", &a);
    assert_eq!(world.units(&id("2")), "gpu=0");
}

#[test]
fn a_worker_can_offer_cpu_besides_a_capacity_in_shards() {
    let mut world = World::new(13, Some(1));
    let resources = resources([("cpu_millis", 4_000)]);
    let options = WorkerOptions { resources, capacity: Some(3), ..with_gpus("a", &[]) };
    let a = register_member_with(&mut world.state, "s", &own_address(&options), &options);

    let capacity = &world.state.worker(&a.worker).unwrap().capacity;
    assert_eq!(*capacity, self::resources([("cpu_millis", 4_000), ("shards", 3)]));
    let Command::RegisterWorker(again) = world.registration_again(&a, &options) else { panic!() };
    assert!(is_registered(&world.state, &again, &Units::new()));
    assert!(!is_registered(&world.state, &again, &units("gpu", &["0"])));
}

#[test]
fn moves_and_failovers_keep_the_grants_of_a_shard_and_fence_its_former_owner() {
    let (mut world, a, b) = World::serving();
    let request = RequestAllocation {
        pool: name("p"),
        tenant: name("default"),
        amount: resources([("licence", 1)]),
        priority: 0,
        holder: Holder::Partition(id("x")),
        epoch: None,
    };
    let Ok(Reply::RequestAllocation { id: raw }) =
        world.attempt(&Command::RequestAllocation(request))
    else {
        panic!("a pool without tenants has the default one")
    };
    world.distribute();
    let session_of = |world: &World| world.state.allocation(&raw).unwrap().session();
    let former = world.state.allocation(&raw).unwrap().grant().unwrap().epoch;

    world.release(&id("x"));
    assert_eq!((world.allocation_state("x"), session_of(&world)), ("granted", None));
    world.grant("x", &b);
    assert_eq!(session_of(&world), Some(b.session));
    let late = Command::ReleaseAllocation { id: raw.clone(), epoch: Some(former) };
    assert_eq!(world.refusal(&late), Reason::StaleEpoch);

    world.run(&Command::Policy(PolicyCommand::Crashed(b.session)));
    world.grant("x", &a);
    assert_eq!(
        (world.units(&id("x")).as_str(), session_of(&world)),
        ("licence=l1", Some(a.session))
    );
}

#[test]
fn a_grant_without_an_owner_returns_to_the_queue_immediately() {
    let (mut world, a, _) = World::serving();
    world.release(&id("x"));
    let give_back = Command::Pool(PoolCommand::Return(vec![world.required_grant(&id("x"))]));
    world.run(&give_back);
    assert_eq!(world.allocation_state("x"), "waiting");
    assert_eq!(world.attempt(&assign("x", &a)), NOTHING);

    world.distribute();
    assert_eq!(world.attempt(&give_back), NOTHING, "that grant has ended");
    world.run(&world.preemption(&id("x")));
    assert_eq!(world.allocation_state("x"), "waiting");
}

#[test]
fn nothing_postpones_a_revocation_and_the_grant_lasts_until_the_session_ends() {
    let (mut world, a, b) = World::serving();
    let epoch = world.partition("x").epoch.unwrap();
    let grant = world.required_grant(&id("x"));
    world.run(&world.preemption(&id("x")));
    let until_ms = holding_of(&world.state, &id("x")).unwrap().revoked_until_ms;
    assert_eq!(until_ms, Some(world.state.time_ms() + GRACE_MS));

    let unsaved = report(&a, "x", Report::SaveFailed(epoch, "disk full".into()));
    let enforce = Command::Pool(PoolCommand::Enforce(grant.0.clone()));
    for command in [
        unsaved.clone(),
        pin("x", &b),
        unsaved,
        pin("x", &a),
        Command::Pool(PoolCommand::Restore(vec![grant.clone()])),
        Command::Policy(PolicyCommand::Resume(vec![id("x")])),
        enforce.clone(),
    ] {
        world.run(&command);
        assert_eq!(world.partition("x").state, PartitionState::Releasing, "{command:?}");
    }
    assert!(!is_evicted(&world.state, a.session));

    world.wait(GRACE_MS + ALLOWANCE_MS);
    let over = quorate_core::GrantEnd {
        id: grant.0,
        epoch: grant.1,
        why: quorate_core::EndReason::GraceOver,
    };
    assert_eq!(world.attempt(&Command::EndAllocations { ends: vec![over] }), NOTHING);
    world.run(&enforce);
    assert!(is_evicted(&world.state, a.session));
    assert_eq!(world.allocation_state("x"), "revoking");
    world.run(&Command::CloseSession { id: a.session });
    assert_eq!(world.allocation_state("x"), "waiting");
}

#[test]
fn changed_needs_release_a_shard_through_the_gate_and_resize_its_grant() {
    let (mut world, a, _) = World::serving();
    world.run(&need("licence", 2));
    world.require();
    assert!(is_outdated(&world.state, &id("x")) && world.state.requirement_is_met(&id("x")));
    assert_eq!(world.attempt(&Command::Policy(PolicyCommand::Advance(vec![id("x")]))), NOTHING);

    world.run(&admit("x"));
    assert_eq!(world.partition("x").state, PartitionState::Releasing);
    assert_eq!(world.units(&id("x")), "licence=l1");
    world.release(&id("x"));
    assert_eq!(world.attempt(&assign("x", &a)), NOTHING);

    world.require();
    world.grant("x", &a);
    assert_eq!(world.units(&id("x")), "licence=l1,l2");
}

#[test]
fn a_shard_stays_if_its_needs_change_back_or_its_owner_has_the_new_label() {
    let (mut world, a, _) = World::serving();
    for amount in [1, 0] {
        world.run(&need("gpu", amount));
        world.require();
        assert_eq!(is_outdated(&world.state, &id("x")), amount == 1);
    }
    assert_eq!(world.attempt(&admit("x")), NOTHING);

    let ssd = || [("disk".to_owned(), "ssd".to_owned())].into();
    let labelled = WorkerOptions { labels: ssd(), ..with_gpus("a", &["0", "1"]) };
    world.run(&world.registration_again(&a, &labelled));
    world.run(&add("x", |own| own.requires = ssd()));
    world.require();
    assert!(!is_outdated(&world.state, &id("x")));
    assert_eq!(world.partition("x").requires, ssd());
}

#[test]
fn a_worker_that_loses_a_unit_must_release_the_shard_that_holds_it() {
    let mut world = World::new(13, Some(2));
    world.run(&need("gpu", 1));
    world.require();
    let a = world.worker("a", &["0", "1"]);
    world.grant("0", &a);
    world.grant("1", &a);

    world.run(&world.registration_again(&a, &with_gpus("a", &["1", "2"])));
    world.require();
    assert_eq!(["0", "1"].map(|text| is_outdated(&world.state, &id(text))), [true, false]);
    assert_eq!(world.units(&id("0")), "gpu=0");

    let counted = WorkerOptions { resources: resources([("gpu", 2)]), ..with_gpus("a", &[]) };
    assert_eq!(world.refusal(&world.registration_again(&a, &counted)), Reason::PreconditionFailed);
    world.run(&world.registration_again(&a, &with_gpus("a", &[])));
    assert!(is_outdated(&world.state, &id("1")), "the resource as a whole may disappear");
}

#[test]
fn a_unit_of_a_host_belongs_to_one_worker_until_that_has_let_go() {
    let (mut world, a, b) = World::serving();
    let on = |host: &str, identity, gpus: &[&str]| WorkerOptions {
        labels: [("host".to_owned(), host.to_owned())].into(),
        ..with_gpus(identity, gpus)
    };
    world.run(&world.registration_again(&a, &on("m7", "a", &["0", "1"])));
    world.run(&world.registration_again(&b, &on("m8", "b", &["0", "1"])));
    world.run(&world.registration_again(&b, &on("m7", "b", &["2"])));
    let overlapping = world.registration_again(&b, &on("m7", "b", &["0", "2"]));
    assert_eq!(world.refusal(&overlapping), Reason::AlreadyExists);

    world.run(&add("y", |own| own.needs = [(name("gpu"), 1)].into()));
    world.distribute();
    world.grant("y", &a);
    world.run(&world.registration_again(&a, &on("m7", "a", &["1"])));
    assert_eq!(world.refusal(&overlapping), Reason::AlreadyExists, "a shard still holds it");
    world.run(&Command::CloseSession { id: a.session });
    world.run(&overlapping);
}

#[test]
fn a_unit_is_refused_to_a_second_worker_whose_address_has_the_same_host() {
    for (first, second, is_refused) in [
        ("10.0.0.7:1", "10.0.0.7:2", true),
        ("[fd00::7]:1", "[fd00::7]:2", true),
        ("https://m7:1", "m7:2", true),
        ("http://m7/a", "http://m7/b", true),
        ("10.0.0.7:1", "10.0.0.8:1", false),
        ("[fd00::7]:1", "[fd00::8]:1", false),
        ("fd00::7", "fd00::8", false),
        ("http://m7", "http://m8", false),
        (":1", ":2", false),
    ] {
        let mut world = World::new(13, Some(1));
        let [a, b] = ["a", "b"].map(|worker| world.worker(worker, &[]));
        world.run(&world.registration_at(first, &a, &with_gpus("a", &["0"])));
        world.run(&world.registration_at(second, &b, &with_gpus("b", &["1"])));

        let overlapping = world.registration_at(second, &b, &with_gpus("b", &["0", "1"]));
        let refusal = world.attempt(&overlapping).err().map(|rejection| rejection.reason);
        assert_eq!(refusal, is_refused.then_some(Reason::AlreadyExists), "{first} and {second}");
    }
}

#[test]
fn workers_at_one_host_may_declare_the_same_unit_only_if_both_have_different_host_labels() {
    let mut world = World::new(13, Some(1));
    let [a, b] = ["a", "b"].map(|worker| world.worker(worker, &[]));
    let on = |host: &str, identity| WorkerOptions {
        labels: [("host".to_owned(), host.to_owned())].into(),
        ..with_gpus(identity, &["0"])
    };
    world.run(&world.registration_at("10.0.0.7:1", &a, &on("m7", "a")));

    let unlabelled = world.registration_at("10.0.0.7:2", &b, &with_gpus("b", &["0"]));
    assert_eq!(world.refusal(&unlabelled), Reason::AlreadyExists);
    world.run(&world.registration_at("10.0.0.7:2", &b, &on("m8", "b")));
}

#[test]
fn a_name_keeps_its_own_needs_until_it_is_removed_or_given_others() {
    let mut world = World::licensed(None);
    let exempt = add("x", |own| own.needs = [(name("licence"), 0)].into());
    let is_pooled = |world: &World| world.state.needs(&id("x")).unwrap().pool.is_some();
    world.run(&exempt);
    assert_eq!(world.attempt(&exempt), NOTHING);
    world.run(&change(&["x", "y"], &[]));
    assert!(!is_pooled(&world));

    assert_eq!(world.attempt(&add("x", |_| {})), Ok(Reply::Changed { changed: 1 }));
    assert!(is_pooled(&world));
    world.run(&exempt);
    world.run(&change(&[], &["x"]));
    world.run(&change(&["x"], &[]));
    assert!(is_pooled(&world));
}

#[test]
fn the_grant_of_a_removed_shard_ends_with_its_release_and_then_the_pool_can_be_deleted() {
    for removal in [change(&[], &["x"]), delete()] {
        let (mut world, ..) = World::serving();
        let delete_pool = Command::DeletePool { name: name("p") };
        assert_eq!(world.attempt(&delete_pool).unwrap_err().message, "shard set s names pool p");

        world.run(&removal);
        world.distribute();
        assert_eq!(world.allocation_state("x"), "granted");
        world.release(&id("x"));
        assert_eq!(world.state.pool_use(&name("p")), None);

        if world.is_record() {
            world.run(&configure(|options| options.drops_pool = true));
        }
        world.run(&delete_pool);
    }
}

#[test]
fn a_restore_ends_all_grants_and_keeps_the_needs() {
    let (mut world, ..) = World::serving();
    world.run(&change(&["unowned"], &[]));
    world.distribute();

    world.restore();
    assert_eq!(["x", "unowned"].map(|text| world.allocation_state(text)), ["waiting"; 2]);
    assert_eq!(holding_of(&world.state, &id("x")), None);
}

#[test]
fn the_children_of_a_resize_get_their_grants_before_the_split() {
    let mut world = World::licensed(Some(2));
    world.worker("a", &[]);
    let message = world.attempt(&resize(6)).unwrap_err().message;
    assert_eq!(message, "cannot resize the shard set s: pool p has licence for only 4 shards");

    world.run(&resize(4));
    world.distribute();
    assert!(world.state.may_assign(&id("3")));
    assert!(matches!(world.required(&id("3")).1.state, AllocationState::Granted(_)));
}

#[test]
fn invalid_needs_are_refused_with_their_field() {
    let mut world = World::new(13, None);
    world.run(&Command::Pool(PoolCommand::Create(name("p"), Box::default())));
    world.run(&set_pool(|pool| pool.tenants = [(name("t"), TenantChange::default())].into()));
    let source = |pool: Option<&str>, tenant: Option<&str>| {
        configure(|options| {
            options.pool = pool.map(name);
            options.tenant = tenant.map(name);
        })
    };
    let requires =
        |label: &str, value: String| add("x", |own| own.requires = [(label.into(), value)].into());
    let many = (0..9).map(|number| (name(&format!("r{number}")), 1)).collect();

    for (command, field) in [
        (source(Some("missing"), None), "pool"),
        (source(Some("p"), None), "tenant"),
        (source(Some("p"), Some("missing")), "tenant"),
        (source(None, Some("t")), "tenant"),
        (need("shards", 1), "needs"),
        (configure(|options| options.needs = many), "needs"),
        (requires("quorate.sets", "1".into()), "requires"),
        (requires("disk", "x".repeat(253)), "requires"),
    ] {
        let before = world.state.revision();
        assert_eq!(world.attempt(&command).unwrap_err().field, field, "{command:?}");
        assert_eq!(world.state.revision(), before);
    }

    world.run(&source(Some("p"), Some("t")));
    let mut same = ShardSetOptions::default();
    same.pool = Some(name("p"));
    assert!(has_options(&world.state, &set(), &same), "the same pool keeps its tenant");
    let remove_tenant = set_pool(|pool| pool.removed_tenants = [name("t")].into());
    assert_eq!(world.refusal(&remove_tenant), Reason::PreconditionFailed);
}

#[test]
fn a_set_that_is_still_a_network_has_no_needs() {
    let mut world = World::new(12, Some(1));
    assert!(world.attempt(&need("gpu", 1)).unwrap_err().message.contains("level"));
    world.run(&Command::RaiseLevel { to: quorate_core::Level::NEWEST });
    assert!(world.attempt(&need("gpu", 1)).unwrap_err().message.contains("stored as a network"));
}
