//! `network reset` and `network rewind`. Resetting a source rewinds it to its beginning.

use std::collections::BTreeMap;

use anyhow::Result;
use bytes::Bytes;
use quorate_client::{Client, Error, dataflow::definition::NetworkDefinition, entries};
use quorate_core::Name;
use quorate_core::internal::network_key;
use quorate_worker::internal::Rewind;
use serde::Serialize;

use super::{
    definition, has_process,
    keys::{OFFSET, Stored},
    no_network, no_process,
    suspend::{Job, Lock},
};
use crate::{
    args::{NetworkReset, NetworkRewind},
    commands::Context,
    failure::Failure,
    output::{self, text},
};

/// A parsed `network reset` or `network rewind`.
struct Request {
    network: Name,
    /// The processes to reset. `None` means all.
    processes: Option<Vec<Name>>,
    /// A source, and the offset after which it resumes.
    rewind: Option<(Name, Option<Bytes>)>,
    force: bool,
    dry_run: bool,
}

/// The changes to the store that a request needs.
struct Plan {
    deleted: Stored,
    rewound: BTreeMap<Name, (Rewind, Option<Bytes>)>,
}

#[derive(Serialize)]
struct ResetRow {
    network: String,
    deleted: u64,
    areas: BTreeMap<String, u64>,
    rewound: Vec<RewoundRow>,
    /// `None` for a dry run.
    revision: Option<u64>,
}

/// The output row of a rewound source. An offset of `None` is the beginning.
#[derive(Serialize)]
struct RewoundRow {
    source: String,
    from: Option<String>,
    to: Option<String>,
}

pub(in crate::commands) async fn reset(context: &Context, args: NetworkReset) -> Result<()> {
    let NetworkReset { network, processes, all, force, dry_run } = args;
    let processes = (!all).then(|| sorted(processes));
    let target = processes.as_deref().map_or("--all".to_owned(), |it| joined(it, " "));
    let command = format!("quorate network reset {network} {target}");
    run(context, command, Request { network, processes, rewind: None, force, dry_run }).await
}

pub(in crate::commands) async fn rewind(context: &Context, args: NetworkRewind) -> Result<()> {
    let NetworkRewind { network, source, to, reset, force, dry_run } = args;
    let (mut command, reset) =
        (format!("quorate network rewind {network} {source}"), sorted(reset));
    if let Some(to) = &to {
        command += &format!(" --to='{}'", to.replace('\'', r"'\''"));
    }
    if !reset.is_empty() {
        command += &format!(" --reset {}", joined(&reset, ","));
    }
    let rewind = Some((source, to.map(Bytes::from)));
    run(context, command, Request { network, processes: Some(reset), rewind, force, dry_run }).await
}

async fn run(context: &Context, command: String, request: Request) -> Result<()> {
    let job = Job::new(context, &request.network, command)?;
    let work = async {
        let definition = definition(&job.client, &request.network).await?;
        if !job.resumes(job.journal().await?.as_ref())? {
            request.check(&job.client, definition.as_ref()).await?;
        }
        if request.dry_run {
            return Ok((request.plan(&job.client, definition.as_ref()).await?, None));
        }
        job.locked(async |lock| {
            let resumes = job.resumes(lock.journal.as_ref())?;
            lock.drain(request.force, "those that are redelivered count in the new state").await?;
            lock.stop().await?;
            if !resumes && !request.force {
                request.check_offset(&job.client, lock).await?;
            }
            let plan = request.plan(&job.client, definition.as_ref()).await?;
            if plan.deleted.keys() > 0 || plan.rewound.len() > 1 {
                lock.record(false).await?;
            }
            plan.deleted.delete(&lock.bulk).await?;
            let transaction = || lock.bulk.transaction();
            let mut writes =
                plan.rewound.values().map(|(it, to)| it.write(to.as_ref(), transaction()));
            let last = writes.next_back().unwrap_or_else(transaction);
            for write in writes {
                write.commit().await?;
            }
            let revision = lock.finish(last).await?.get();
            Ok((plan, Some(revision)))
        })
        .await
    };
    let (plan, revision) = job.run(work).await?;
    report(context, &request, &plan, revision)
}

impl Request {
    async fn check(&self, client: &Client, definition: Option<&NetworkDefinition>) -> Result<()> {
        let network = &self.network;
        for process in self.processes.iter().flatten().filter(|it| !has_process(definition, it)) {
            if Stored::of_processes(client, network, std::slice::from_ref(process)).await?.keys()
                == 0
            {
                return Err(no_process(definition, network, process).into());
            }
        }
        if self.processes.is_none()
            && definition.is_none()
            && Stored::of_network(client, network).await?.keys() == 0
        {
            return Err(no_network(network).into());
        }
        let Some((source, to)) = &self.rewind else { return Ok(()) };
        let stored = Rewind::read(client, network, source).await?;
        let has_input =
            definition.is_some_and(|it| it.spec.connections.iter().any(|it| it.to == *source));
        let failure = match stored.exists() {
            true if stored.offset().is_some_and(Bytes::is_empty) => Failure::rejected(format!(
                "source {source} has no offsets, so it cannot replay its messages"
            )),
            false if !has_process(definition, source) => no_process(definition, network, source),
            // A source that has never run may still be given an offset to start from.
            false if has_input || to.is_none() => {
                Failure::rejected(format!("process {source} has never run as a source"))
                    .hint(format!("`quorate network reset {network} {source}` deletes its state"))
            }
            _ => return Ok(()),
        };
        Err(failure.into())
    }

    /// Fails if the source could not resume at the requested offset.
    async fn check_offset(&self, client: &Client, lock: &Lock<'_>) -> Result<()> {
        let Some((source, Some(to))) = &self.rewind else { return Ok(()) };
        let why = match lock.check_offset(source, to).await? {
            Some(Ok(())) => return Ok(()),
            Some(Err(why)) => why,
            None => match Rewind::read(client, &self.network, source).await?.offset() {
                Some(stored) if !has_same_form(stored, to) => {
                    format!("its offsets look like {}", text::cell(stored))
                }
                _ => {
                    output::note(&format!("no worker has checked the offset of source {source}"));
                    return Ok(());
                }
            },
        };
        let message = format!("source {source} cannot resume at offset {}: {why}", text::cell(to));
        Err(Failure::rejected(message).hint("nothing was changed; --force skips this check").into())
    }

    async fn plan(
        &self,
        client: &Client,
        definition: Option<&NetworkDefinition>,
    ) -> Result<Plan, Error> {
        let network = &self.network;
        let mut deleted = match &self.processes {
            Some(processes) => Stored::of_processes(client, network, processes).await?,
            None => Stored::of_network(client, network).await?,
        };
        deleted.take(&OFFSET);
        let mut sources = sources(client, network).await?;
        sources.retain(|it| self.processes.as_ref().is_none_or(|asked| asked.contains(it)));
        let (present, removed): (Vec<_>, Vec<_>) =
            sources.into_iter().partition(|it| has_process(definition, it));
        deleted
            .parts
            .extend(Stored::of_processes(client, network, &removed).await?.take(&OFFSET).parts);
        let mut rewound = BTreeMap::new();
        for (source, to) in present.into_iter().map(|it| (it, None)).chain(self.rewind.clone()) {
            let stored = Rewind::read(client, network, &source).await?;
            rewound.insert(source, (stored, to));
        }
        Ok(Plan { deleted, rewound })
    }
}

/// Returns whether `offset` is a number, or a number and a name, if `stored` is. The built-in sources have these forms.
fn has_same_form(stored: &[u8], offset: &[u8]) -> bool {
    let numbered_parts = |text: &[u8]| {
        let parts: Vec<_> = text.splitn(2, |byte| *byte == b' ').collect();
        str::from_utf8(parts[0]).ok()?.parse::<u64>().ok().map(|_| parts.len())
    };
    numbered_parts(stored).is_none_or(|parts| numbered_parts(offset) == Some(parts))
}

/// Lists the processes that have a stored offset.
async fn sources(client: &Client, network: &Name) -> Result<Vec<Name>, Error> {
    let prefix = network_key(network, format_args!("{}/", OFFSET[0]));
    let keys = client.keys(entries(prefix.clone())).all().await?.value;
    let suffixes = keys.iter().map(|(key, _)| &key.bytes[prefix.len()..]);
    Ok(suffixes.filter_map(|it| Name::new(std::str::from_utf8(it).ok()?).ok()).collect())
}

fn report(context: &Context, request: &Request, plan: &Plan, revision: Option<u64>) -> Result<()> {
    let (mut lines, mut rewound) = (Vec::new(), Vec::new());
    let [delete, rewind] =
        if request.dry_run { ["would delete", "would rewind"] } else { ["deleted", "rewound"] };
    if request.processes.as_ref().is_none_or(|it| !it.is_empty()) {
        lines.push(format!("{delete} {}", plan.deleted.summary()));
    }
    for (source, (stored, to)) in &plan.rewound {
        let offsets = [stored.offset().filter(|it| !it.is_empty()), to.as_ref()];
        let [from, to] = offsets.map(|it| {
            it.map_or("the beginning".to_owned(), |it| format!("offset {}", text::cell(it)))
        });
        lines.push(format!("{rewind} source {source} from {from} to {to}"));
        let [from, to] = offsets.map(|it| it.map(|it| String::from_utf8_lossy(it).into_owned()));
        rewound.push(RewoundRow { source: source.to_string(), from, to });
    }
    let row = ResetRow {
        network: request.network.to_string(),
        deleted: plan.deleted.keys(),
        areas: plan.deleted.by_area(),
        rewound,
        revision,
    };
    context.output.one(&lines.join("; "), &row)
}

fn sorted(mut names: Vec<Name>) -> Vec<Name> {
    names.sort();
    names.dedup();
    names
}

fn joined(names: &[Name], separator: &str) -> String {
    names.iter().map(Name::as_str).collect::<Vec<_>>().join(separator)
}
