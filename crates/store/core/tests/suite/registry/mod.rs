//! Shard sets: their commands, needs and pins, the removal of partitions, and the conversion of the former form.

mod conversion;
mod needs;
mod pins;
mod removal;
mod sets;

use quorate_core::{
    Command, Epoch, Grant, Guard, Key, Level, Name, Owner, Partition, PartitionId, Reason,
    Rejection, Reply, SetCommand, ShardSetOptions, Stamp, State, Transaction, apply,
    fixtures::{empty_state, name, open_session},
    internal::{
        policy::PolicyCommand,
        shard_set::{self, SETS_LABEL, ShardSet, WorkerOptions},
        status::{Abilities, Report},
    },
    streams::notice,
};

/// The release of a worker's library.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Library {
    Old,
    New,
}

/// A state with one set, whose invariants are checked after each command.
struct World {
    state: State,
}

fn set() -> Name {
    name("s")
}

fn id(text: &str) -> PartitionId {
    PartitionId::named(set(), text).unwrap()
}

fn change(add: &[&str], remove: &[&str]) -> Command {
    let texts = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    Command::Set(SetCommand::Change { name: set(), add: texts(add), remove: texts(remove) })
}

fn delete() -> Command {
    Command::Set(SetCommand::Delete(set()))
}

fn resize(count: u32) -> Command {
    Command::Policy(PolicyCommand::Resize(set(), count))
}

fn pin(text: &str, worker: &Owner) -> Command {
    Command::Policy(PolicyCommand::Pin(vec![id(text)], Some(worker.worker.clone())))
}

fn configure(change: impl FnOnce(&mut ShardSetOptions)) -> Command {
    let mut options = ShardSetOptions::default();
    change(&mut options);
    Command::Policy(PolicyCommand::Configure(set(), options))
}

fn report(from: &Owner, text: &str, report: Report) -> Command {
    Command::Policy(PolicyCommand::Report(from.session, vec![(id(text), report)]))
}

fn assign(text: &str, owner: &Owner) -> Command {
    Command::AssignPartitions { grants: vec![Grant { partition: id(text), owner: owner.clone() }] }
}

fn fenced(text: &str, epoch: Epoch) -> Command {
    let guards = vec![Guard::Partition { id: id(text), epoch }];
    Command::Transaction(Transaction { guards, ..Transaction::default() })
}

impl World {
    /// Creates the set at a feature level. Without a count, it is named.
    fn new(level: u8, count: Option<u32>) -> Self {
        let mut world = Self { state: empty_state() };
        world.run(&Command::RaiseLevel { to: Level::new(level) });
        world.run(&world.create(count));
        world
    }

    fn create(&self, count: Option<u32>) -> Command {
        let set = count.map_or(ShardSet::named("s"), |count| ShardSet::new("s", count)).unwrap();
        shard_set::create(&self.state, &set, &ShardSetOptions::default())
    }

    fn attempt(&mut self, command: &Command) -> Result<Reply, Rejection> {
        let at = Stamp::at(self.state.time_ms() + 1);
        let applied = apply(&mut self.state, at, command);
        assert_eq!(self.state.check(), Ok(()), "after {command:?}");
        applied.outcome.result
    }

    /// Applies a command that must be accepted, and returns its notices.
    #[track_caller]
    fn run(&mut self, command: &Command) -> Vec<String> {
        let next = self.state.revision().next();
        self.attempt(command).unwrap();
        let notices = self.state.history().from(next).flat_map(|event| notice::of_event(event));
        notices.map(|it| format!("{} {}: {}", it.kind.as_str(), it.subject, it.text)).collect()
    }

    #[track_caller]
    fn refusal(&mut self, command: &Command) -> Reason {
        self.attempt(command).unwrap_err().reason
    }

    /// Returns the registration of a resizable worker for 8 shards, which can be a standby, with a new session.
    fn registration(&mut self, worker: &str, library: Library) -> quorate_core::RegisterWorker {
        let session = open_session(&mut self.state, worker);
        self.run(&Command::Policy(PolicyCommand::Declare(session, Abilities::new(false, true))));
        let options = WorkerOptions { capacity: Some(8), is_resizable: true, ..Default::default() };
        let set = ShardSet::find(&self.state, &set()).unwrap();
        let mut registration = set.registration(worker, &options, session).unwrap();
        if library == Library::Old {
            registration.labels.remove(SETS_LABEL.0);
        }
        registration
    }

    fn join(&mut self, worker: &str, library: Library) -> Owner {
        let registration = self.registration(worker, library);
        let owner = Owner { worker: registration.name.clone(), session: registration.session };
        self.run(&Command::RegisterWorker(registration));
        owner
    }

    #[track_caller]
    fn grant(&mut self, text: &str, owner: &Owner) -> Epoch {
        assert_eq!(self.attempt(&assign(text, owner)), Ok(Reply::Changed { changed: 1 }));
        self.partition(text).epoch.unwrap()
    }

    #[track_caller]
    fn partition(&self, text: &str) -> &Partition {
        self.state.partition(&id(text)).unwrap()
    }

    fn is_record(&self) -> bool {
        self.state.get(&Key::set(&set())).is_some()
    }

    fn capacity(&self, owner: &Owner) -> u64 {
        self.state.worker(&owner.worker).unwrap().capacity.get(&name(shard_set::SHARDS))
    }

    fn lineage(&self, text: &str) -> Vec<String> {
        let id = id(text);
        let replicas = quorate_core::internal::replicas::of_partition(&self.state, &id);
        let counts = replicas.map_or(&[][..], |it| &it.shard_counts);
        ShardSet::find(&self.state, &set()).unwrap().lineage(&id, counts)
    }

    fn restore(&mut self) {
        let mut identity = self.state.identity();
        identity.restore_epoch.0 += 1;
        self.state = self.state.clone().restored(identity);
        assert_eq!(self.state.check(), Ok(()), "after a restore");
    }
}
