//! Copies the partition registry, the links between workers and the programs' log into the history.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead as _, BufReader, Read as _},
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{anyhow, ensure};
use quorate_client::{Client, Start, WatchEvent, WatchOptions, WatchedChange};
use quorate_core::{
    Allocation, Filter, Kind, Link, MemberId, OwnerState, Partition, PartitionState,
    PartitionStatus, Record, RecordValue as _, Revision, WorkerState,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::log::{Parser, host_at};
use crate::{
    cluster::launch,
    history::{
        What,
        program::{Holder, ProgramEvent, Shard},
        record::Recorder,
    },
};

const LOG_BYTES_MAX: u64 = 128 << 20;
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(5);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Blocks, and reads the log until `stop`. It ends at the first bad line, since a history with a gap
/// could accuse a correct program, and a prefix cannot.
pub(super) fn log(
    path: &Path,
    recorder: &Recorder,
    stop: &CancellationToken,
) -> anyhow::Result<()> {
    // In this order, a delay between the readings makes acts seem earlier, which accuses nobody.
    let (elapsed, unix) = (recorder.elapsed(), SystemTime::now().duration_since(UNIX_EPOCH)?);
    let mut parser = Parser::new(unix.saturating_sub(elapsed).as_secs_f64() * 1_000.0);
    let mut file = BufReader::new(File::open(path)?).take(LOG_BYTES_MAX);
    let (mut line, mut number) = (Vec::new(), 0);
    loop {
        let is_last = stop.is_cancelled();
        let has_grown = file.read_until(b'\n', &mut line)? > 0;
        // The last line needs no line break. One that still grows is being written.
        if line.ends_with(b"\n") || (is_last && !has_grown && !line.is_empty()) {
            number += 1;
            let text = line.trim_ascii();
            if !text.is_empty() {
                let parsed = parser.parse(text, recorder.now());
                recorder.add(parsed.map_err(|error| {
                    anyhow!("line {number}: {error}: {:.200}", String::from_utf8_lossy(text))
                })?);
            }
            line.clear();
            continue;
        }
        ensure!(
            file.limit() > 0,
            "it exceeds {} MiB; log less, or shorten the run",
            LOG_BYTES_MAX >> 20
        );
        let length = file.get_ref().get_ref().metadata()?.len();
        ensure!(length >= LOG_BYTES_MAX - file.limit(), "it was truncated; open it for appending");
        if is_last && line.is_empty() {
            return Ok(());
        }
        std::thread::sleep(LOG_POLL_INTERVAL);
    }
}

/// Follows the registry, and publishes how far it has got. Returns only with an error.
pub(super) async fn registry(
    client: Client,
    hosts: &[MemberId],
    recorder: &Recorder,
    progress: &watch::Sender<Revision>,
) -> anyhow::Result<()> {
    let mut watch = client.watch(WatchOptions {
        start: Start::From(Revision(1)),
        filter: Filter {
            kinds: vec![
                Kind::Worker,
                Kind::Partition,
                Kind::PartitionStatus,
                Kind::Allocation,
                Kind::Link,
            ],
            ..Filter::default()
        },
        progress_interval: PROGRESS_INTERVAL,
        ..WatchOptions::default()
    });
    let mut records = BTreeMap::new();
    loop {
        let event = watch.next().await?;
        let (revision, mut changed) = (event.revision(), BTreeSet::new());
        let mut workers = BTreeSet::new();
        if let WatchEvent::Changes { changes, .. } = event {
            for change in changes {
                if matches!(change.key.kind, Kind::Allocation | Kind::Link) {
                    if let Some(event) = pooled(&change).or_else(|| link(&change)) {
                        recorder.add(What::Program(event));
                    }
                    continue;
                }
                let id = change.key.text().into_owned();
                let ids = if change.key.kind == Kind::Worker { &mut workers } else { &mut changed };
                ids.insert(id.clone());
                records.insert((change.key.kind, id), change.current.map(|it| it.value.clone()));
            }
        }
        let get = |kind, id: &str| records.get(&(kind, id.to_owned()))?.as_ref();
        let host_of = |worker: &str| match get(Kind::Worker, worker) {
            Some(Record::Worker(it)) if host_at(&it.address).is_some() => host_at(&it.address),
            _ => hosts.iter().copied().find(|host| worker.ends_with(&launch::name(*host))),
        };
        for name in workers {
            let is_active = matches!(get(Kind::Worker, &name), Some(Record::Worker(it)) if it.state == WorkerState::Active);
            recorder.add(What::Program(ProgramEvent::Worker {
                host: host_of(&name),
                name,
                is_active,
            }));
        }
        for partition in changed {
            let status = get(Kind::PartitionStatus, &partition).and_then(PartitionStatus::of);
            let now = get(Kind::Partition, &partition)
                .and_then(Partition::of)
                .map(|it| shard(it, status, host_of));
            recorder.add(What::Program(ProgramEvent::Registry { partition, now }));
        }
        progress.send_replace(revision);
    }
}

/// Returns `None` unless the change is that of a partition's allocation.
fn pooled(change: &WatchedChange) -> Option<ProgramEvent> {
    let allocation = Allocation::of(&change.current.as_ref()?.value)?;
    let quorate_core::Holder::Partition(partition) = &allocation.holder else { return None };
    Some(ProgramEvent::Pooled {
        partition: partition.to_string(),
        pool: change.key.id::<Allocation>()?.pool.to_string(),
        resources: allocation.amount.iter().map(|(name, _)| name.to_string()).collect(),
    })
}

/// Returns `None` unless the change is that of a link.
fn link(change: &WatchedChange) -> Option<ProgramEvent> {
    let id = change.key.id::<Link>()?;
    let link = change.current.as_ref().and_then(|record| Link::of(&record.value));
    Some(ProgramEvent::Link {
        from: id.from.to_string(),
        to: id.to.to_string(),
        state: link.map(Link::state),
    })
}

fn shard(
    partition: &Partition,
    status: Option<&PartitionStatus>,
    host_of: impl Fn(&str) -> Option<MemberId>,
) -> Shard {
    let holder = partition.owner.as_ref().zip(partition.epoch).map(|(owner, epoch)| Holder {
        worker: owner.worker.to_string(),
        session: owner.session.to_string(),
        epoch,
        host: host_of(owner.worker.as_str()),
    });
    let not_served = match status.filter(|it| it.state != OwnerState::Serving) {
        Some(status) if status.error.is_empty() => Some("it is loading".to_owned()),
        Some(status) => Some(status.error.clone()),
        None => matches!(partition.state, PartitionState::Releasing | PartitionState::Deleted)
            .then(|| "it is being released".to_owned()),
    };
    Shard { holder, not_served }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INVOKE: &str = r#"{"type":"invoke","id":1,"f":"read","key":"k"}"#;

    /// Returns the number of events that a finished log adds to the history.
    fn events_of(text: &str) -> anyhow::Result<usize> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("program.jsonl");
        std::fs::write(&path, text).unwrap();
        let recorder = Recorder::create(&directory.path().join("history.jsonl")).unwrap();
        let stop = CancellationToken::new();
        stop.cancel();

        log(&path, &recorder, &stop)?;
        Ok(recorder.lines().len())
    }

    #[test]
    fn a_last_line_without_a_line_break_is_read() {
        assert_eq!(events_of("").unwrap(), 0);
        assert_eq!(events_of(INVOKE).unwrap(), 1);
        for end in ["", "\n", "\r\n", "\n "] {
            let text = format!("{INVOKE}\n{}{end}", r#"{"type":"ok","id":1,"value":5}"#);
            assert_eq!(events_of(&text).unwrap(), 2, "{end:?}");
        }
    }

    #[test]
    fn a_last_line_that_is_cut_off_is_an_error() {
        let error = events_of(&format!("{INVOKE}\n{}", &INVOKE[..20])).unwrap_err().to_string();
        assert!(error.starts_with("line 2: "), "{error}");
    }
}
