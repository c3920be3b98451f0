//! The jobs through the Rust library. `jobs.py` says what each gets and must answer.

use std::{collections::BTreeSet, fs::File, io::Write as _, iter, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use futures::future::try_join_all;
use quorate::{
    Client, Session, ShardEvent,
    cluster::{AccountName, ShardSetOptions},
    store::{
        Epoch, Filter, KeyedRecord, Name, PartitionId, Record, Revision, SessionOptions, Start,
        TransactionBuilder, WatchEvent, WatchOptions, entries, network_file,
    },
    views::Route,
    worker::{Caller, CallerOptions},
};
use serde::Deserialize;

/// One sample of a job.
#[derive(Deserialize)]
pub(crate) struct Task {
    job: String,
    name: String,
    items: Vec<String>,
    text: String,
    number: u32,
    /// The number of rows in the right answer.
    rows: usize,
}

/// The rows of an answer, which are formatted after the clock has stopped.
type Answer = Box<dyn Iterator<Item = String>>;

macro_rules! jobs {
    ($($job:ident),+ $(,)?) => {
        pub(crate) const NAMES: &[&str] = &[$(stringify!($job)),+];

        pub(crate) async fn run(client: &Client, task: &Task) -> Result<Answer> {
            match task.job.as_str() {
                $(stringify!($job) => Box::pin(job::$job(client, task)).await,)+
                other => bail!("there is no job {other}"),
            }
        }
    };
}

jobs! {
    put, get, transaction, expiring, entries, snapshot, watch, backup, delete,
    sessions, session, lock, handoffs,
    routes, partitions, follow_routes, route, explain, serve, create_set, delete_set, sync,
    grants, acquire, send, definition, paths, apply, accounts, create_accounts,
}

fn rows<T: 'static>(found: Vec<T>, show: impl FnMut(T) -> String + 'static) -> Result<Answer> {
    Ok(Box::new(found.into_iter().map(show)))
}

fn count(number: impl ToString) -> Result<Answer> {
    Ok(Box::new(iter::once(number.to_string())))
}

/// The answer of a write, whose effect the benchmark reads back.
fn written() -> Result<Answer> {
    Ok(Box::new(iter::empty()))
}

fn value(record: &Record) -> String {
    let Record::Entry(entry) = record else { return String::new() };
    String::from_utf8_lossy(&entry.value).into_owned()
}

fn show_entry((key, record): KeyedRecord) -> String {
    format!("{}={}", key.text(), value(&record.value))
}

fn show_route(route: &Route) -> String {
    format!("{}={}", route.partition, route.owner.as_ref().map_or("", |it| it.worker.as_str()))
}

impl Task {
    fn id(&self) -> Result<Name> {
        Ok(Name::new(&self.name)?)
    }

    fn partitions(&self) -> Result<Vec<PartitionId>> {
        self.items.iter().map(|id| PartitionId::parse(id).context("no partition")).collect()
    }

    fn watch(&self, start: Start) -> WatchOptions {
        let filter = Filter { key_prefix: self.name.clone().into(), ..Filter::default() };
        WatchOptions { start, filter, ..WatchOptions::default() }
    }

    fn puts(&self, client: &Client, ttl: Option<Duration>) -> TransactionBuilder {
        let mut transaction = client.transaction().when_absent(entries(self.name.clone()));
        for key in &self.items {
            transaction = transaction.put(key, &self.text);
            if let Some(ttl) = ttl {
                transaction = transaction.ttl(ttl);
            }
        }
        transaction
    }
}

async fn take_turn(session: &Session, lock: &str) -> Result<Epoch> {
    let held = session.lock(lock).await?;
    let epoch = held.epoch();
    held.release().await?;
    Ok(epoch)
}

mod job {
    //! A function for each job.

    use super::*;

    pub(super) async fn put(client: &Client, task: &Task) -> Result<Answer> {
        for key in &task.items {
            client.put(key, &task.text).await?;
        }
        written()
    }

    pub(super) async fn get(client: &Client, task: &Task) -> Result<Answer> {
        let mut found = Vec::new();
        for key in &task.items {
            found.extend(client.get(key).await?.value);
        }
        rows(found, |record| value(&record.value))
    }

    pub(super) async fn transaction(client: &Client, task: &Task) -> Result<Answer> {
        task.puts(client, None).commit().await?;
        written()
    }

    pub(super) async fn expiring(client: &Client, task: &Task) -> Result<Answer> {
        task.puts(client, Some(Duration::from_hours(1))).commit().await?;
        written()
    }

    pub(super) async fn entries(client: &Client, task: &Task) -> Result<Answer> {
        rows(client.range(super::entries(task.name.clone())).all().await?.value, show_entry)
    }

    pub(super) async fn snapshot(client: &Client, task: &Task) -> Result<Answer> {
        let mut watch = client.watch(task.watch(Start::Snapshot));
        let mut found = Vec::new();
        while let WatchEvent::Snapshot { records, .. } = watch.next().await? {
            found.extend(records);
        }
        rows(found, show_entry)
    }

    pub(super) async fn watch(client: &Client, task: &Task) -> Result<Answer> {
        let mut watch = client.watch(task.watch(Start::From(Revision(task.number.into()))));
        let mut found = Vec::new();
        while found.len() < task.rows {
            if let WatchEvent::Changes { changes, .. } = watch.next().await? {
                found.extend(changes.into_iter().filter_map(|change| change.current));
            }
        }
        rows(found, |record| value(&record.value))
    }

    pub(super) async fn backup(client: &Client, task: &Task) -> Result<Answer> {
        let mut download = client.save_snapshot().await?.value;
        let mut file = File::create(&task.name)?;
        while let Some(part) = download.next().await? {
            file.write_all(&part.bytes)?;
        }
        written()
    }

    pub(super) async fn delete(client: &Client, task: &Task) -> Result<Answer> {
        count(client.delete(super::entries(task.name.clone())).await?.value.deleted)
    }

    pub(super) async fn sessions(client: &Client, task: &Task) -> Result<Answer> {
        let mut found = client.list_sessions().await?.value;
        found.retain(|session| session.label == task.name);
        rows(found, |session| session.id.to_string())
    }

    pub(super) async fn session(client: &Client, task: &Task) -> Result<Answer> {
        let mut ids = BTreeSet::new();
        for _ in 0..task.number {
            let session = client.open_session(SessionOptions::default()).await?;
            ids.insert(session.id());
            session.close().await?;
        }
        count(ids.len())
    }

    pub(super) async fn lock(client: &Client, task: &Task) -> Result<Answer> {
        let session = client.open_session(SessionOptions::default()).await?;
        let mut epochs = BTreeSet::new();
        for _ in 0..task.number {
            epochs.insert(take_turn(&session, &task.name).await?);
        }
        count(epochs.len())
    }

    pub(super) async fn handoffs(client: &Client, task: &Task) -> Result<Answer> {
        let session = client.open_session(SessionOptions::default()).await?;
        let turns = (0..task.number).map(|_| take_turn(&session, &task.name));
        count(BTreeSet::from_iter(try_join_all(turns).await?).len())
    }

    pub(super) async fn routes(client: &Client, task: &Task) -> Result<Answer> {
        rows(client.list_routes(Some(&task.id()?)).await?.value, |route| show_route(&route))
    }

    pub(super) async fn partitions(client: &Client, task: &Task) -> Result<Answer> {
        rows(client.list_partitions(Some(&task.id()?)).await?.value, |(id, partition)| {
            format!("{id}={}", partition.value.owner.as_ref().map_or("", |it| it.worker.as_str()))
        })
    }

    pub(super) async fn follow_routes(client: &Client, task: &Task) -> Result<Answer> {
        rows(client.follow_routes(task.name.as_str()).await?.rows(), |route| show_route(&route))
    }

    pub(super) async fn route(client: &Client, task: &Task) -> Result<Answer> {
        let mut found = Vec::new();
        for partition in task.partitions()? {
            found.extend(client.list_routes(None).of_partition(&partition).await?.value);
        }
        rows(found, |route| show_route(&route))
    }

    pub(super) async fn explain(client: &Client, task: &Task) -> Result<Answer> {
        let mut found = Vec::new();
        for partition in task.partitions()? {
            let worker = client.explain_partition(&partition, None).await?.value.worker;
            found.push((partition, worker.context("no owner")?));
        }
        rows(found, |(partition, worker)| format!("{partition}={worker}"))
    }

    pub(super) async fn serve(client: &Client, task: &Task) -> Result<Answer> {
        let mut shards = client.shards(&task.name, task.number).serve_at("only:1").await?;
        let mut gained = Vec::new();
        while gained.len() < task.rows {
            let Some(ShardEvent::Gained(shard)) = shards.next().await else {
                bail!("lost a shard")
            };
            gained.push(shard.number());
        }
        rows(gained, move |number| {
            // The worker stays until the clock has stopped.
            let _ = &shards;
            number.to_string()
        })
    }

    pub(super) async fn create_set(client: &Client, task: &Task) -> Result<Answer> {
        client.create_shard_set(&task.id()?, task.number, ShardSetOptions::default()).await?;
        written()
    }

    pub(super) async fn delete_set(client: &Client, task: &Task) -> Result<Answer> {
        client.delete_shard_set(&task.id()?).await?;
        written()
    }

    pub(super) async fn sync(client: &Client, task: &Task) -> Result<Answer> {
        let changed = client.sync_shards(&task.id()?, &task.items).await?.value;
        Ok(Box::new(changed.added.into_iter().chain(changed.removed)))
    }

    pub(super) async fn grants(client: &Client, task: &Task) -> Result<Answer> {
        let found = client.list_grants(Some(&task.id()?)).await?.value;
        rows(found, |grant| format!("{}={}", grant.id, grant.allocation.state.as_str()))
    }

    pub(super) async fn acquire(client: &Client, task: &Task) -> Result<Answer> {
        let mut epochs = BTreeSet::new();
        for _ in 0..task.number {
            let grant = client.pool(&task.name).acquire([("slot", 1)]).await?;
            epochs.insert(grant.epoch());
            grant.release().await?;
        }
        count(epochs.len())
    }

    pub(super) async fn send(client: &Client, task: &Task) -> Result<Answer> {
        let process = Name::new("echo")?;
        let caller = Caller::new(client, &task.id()?, &process, CallerOptions::default()).await?;
        let mut sent = Vec::new();
        for message in &task.items {
            sent.push(caller.send(message.clone(), message.clone()).await?.answer());
        }
        rows(try_join_all(sent).await?, |answer| String::from_utf8_lossy(&answer).into_owned())
    }

    pub(super) async fn definition(client: &Client, task: &Task) -> Result<Answer> {
        let definition = client.get_definition(&task.id()?).await?.value;
        rows(definition.spec.processes, |process| process.id.to_string())
    }

    pub(super) async fn paths(client: &Client, task: &Task) -> Result<Answer> {
        let paths = client.list_paths(Some(&task.id()?)).await?.value;
        count(paths.iter().map(|path| &path.connection).collect::<BTreeSet<_>>().len())
    }

    pub(super) async fn apply(client: &Client, task: &Task) -> Result<Answer> {
        let file = Path::new("network.toml");
        let format = network_file::Format::detect(file, &task.text);
        let definition = network_file::parse_definition(&task.text, format, file)?;
        client.apply_definition(&task.id()?, definition).await?;
        written()
    }

    pub(super) async fn accounts(client: &Client, task: &Task) -> Result<Answer> {
        let mut found = client.list_access().await?.value.accounts;
        found.retain(|(name, _)| name.as_str().starts_with(&task.name));
        rows(found, |(name, _)| name.to_string())
    }

    pub(super) async fn create_accounts(client: &Client, task: &Task) -> Result<Answer> {
        for name in &task.items {
            client.put_account(&AccountName::new(name)?, []).await?;
        }
        written()
    }
}
