//! The human-readable format of a change stream: one line per change, or per revision.

use std::fmt::Write;

use quorate_core::{
    Key, Name, Network, Origin, PartitionId, Record, Revision, TypedRecord, Versioned,
    internal::shard_set::{former, initial_count},
};
use quorate_json::changes::{Shown, Step};

use super::{escape, pools::allocation_summary, text};

/// Formats a revision as one line: its first change, the number of further ones, and their author
/// and reason.
pub(crate) fn line(step: &Step<'_>) -> String {
    let (revision, shown) = (step.revision(), step.shown());
    let mut line = String::new();
    if let Some(first) = shown.first() {
        write_line(&mut line, revision, first);
        line.truncate(line.trim_end().len());
    }
    // Writing to a String cannot fail.
    match shown.len() {
        0 | 1 => {}
        count => {
            let _ = write!(line, "  (and {} more)", count - 1);
        }
    }
    if let Step::Changes(.., origin) = step
        && let Some(who) = who(origin)
    {
        let _ = write!(line, "  by {who}");
    }
    line.push('\n');
    line
}

/// Formats a step as one line per change. Progress events produce no output.
pub(crate) fn lines(step: &Step<'_>) -> String {
    let revision = step.revision();
    match step {
        Step::Changes(_, shown, origin) => {
            let mut lines = String::new();
            shown.iter().for_each(|shown| write_line(&mut lines, revision, shown));
            // Show the author once for all changes of the revision.
            if let Some(who) = who(origin) {
                // Writing to a String cannot fail.
                let _ = writeln!(lines, "{:>8}    by {who}", "");
            }
            lines
        }
        Step::Snapshot(_, shown) => shown.iter().fold(String::new(), |mut lines, shown| {
            write_line(&mut lines, revision, shown);
            lines
        }),
        Step::SnapshotEnd(_) => format!("{revision:>8}  -- end of snapshot\n"),
        Step::Progress(_) => String::new(),
        Step::Resync(_) => {
            format!(
                "{revision:>8}  -- older changes are no longer in the history, or roles have changed: starting over\n"
            )
        }
        Step::Compacted(_) => format!("{revision:>8}  -- the history begins here\n"),
    }
}

fn write_line(out: &mut String, revision: Revision, shown: &Shown<'_>) {
    let sign = match (shown.current, shown.created) {
        (None, _) => '-',
        (Some(_), true) => '+',
        (Some(_), false) => '~',
    };
    let kind = shown.key.kind.as_str();
    let key = text::cell(&shown.key.bytes);
    // Writing to a String cannot fail.
    let _ = write!(out, "{revision:>8}  {sign} {kind:<10} {key}");
    if let Some(current) = shown.current {
        let _ = write!(out, "  {}", escape::line(&summary(shown.key, current)));
    }
    if let Some(previous) = shown.previous {
        let _ = write!(out, "  (was {})", escape::line(&summary(shown.key, previous)));
    }
    out.push('\n');
}

/// Formats the account, label and reason of a change. Returns `None` if all are empty.
fn who(origin: &Origin) -> Option<String> {
    let known = [origin.account().unwrap_or_default(), origin.own_label(), &origin.reason];
    let known: Vec<&str> = known.into_iter().filter(|text| !text.is_empty()).collect();
    (!known.is_empty()).then(|| text::cell(known.join(": ").as_bytes()))
}

fn network_summary(name: Option<&Name>, network: &Network) -> String {
    match name.and_then(|name| former::of(name, &network.spec)) {
        Some(set) => text::count(set.count.into(), "shard"),
        None => format!(
            "generation {}, {} processes, {} partitions",
            network.generation,
            network.spec.processes.len(),
            network.spec.policy.partitions
        ),
    }
}

fn partition_summary(id: Option<&PartitionId>, partition: &quorate_core::Partition) -> String {
    // The process of a shard is a detail of how its set is stored.
    let is_shard = partition.processes.is_empty()
        || id.and_then(|id| initial_count(&id.network, &partition.requires)).is_some();
    let ids: Vec<_> = partition.processes.iter().map(|it| it.id.as_str()).collect();
    let mut summary = if is_shard { "shard".to_owned() } else { text::shorten(&ids.join(" ")) };
    if let Some((owner, epoch)) = partition.owner.as_ref().zip(partition.epoch) {
        let token = epoch.token();
        summary += &format!(", {} on {} with token {token}", partition.state, owner.worker);
    } else if partition.epoch.is_some() {
        summary += ", no owner";
    }
    if let Some(target) = &partition.target {
        summary += &format!(", moving to {target}");
    }
    summary
}

fn lease_summary(status: &quorate_core::AllocationStatus) -> String {
    let lease = status.cause.map_or("lease".to_owned(), |it| format!("lease ({it})"));
    let parts = [status.is_lease().then_some(lease), Some(super::pools::units(&status.units))];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" ").trim_end().to_owned()
}

fn holding_summary(holding: &quorate_core::Holding) -> String {
    let outdated = if holding.is_outdated { "outdated" } else { "" };
    let revoked = if holding.revoked_until_ms.is_some() { "revoked" } else { "" };
    super::views::words(&[&super::pools::units(&holding.units()), outdated, revoked])
}

/// Summarizes a record's content in a few words.
fn summary(key: &Key, record: &Versioned<Record>) -> String {
    match TypedRecord::new(key, &record.value) {
        TypedRecord::Entry(_, entry) => text::short_cell(&entry.value),
        TypedRecord::Session(_, session) => {
            format!("{} ms {}", session.ttl_ms, session.own_label())
        }
        TypedRecord::Role(_, role) => listed(&role.permissions),
        TypedRecord::Account(_, account) => listed(&account.roles),
        TypedRecord::Load(_, load) => format!("{} ppm", load.load_ppm),
        TypedRecord::Throughput(_, throughput) => {
            let handled = throughput.processes.iter().map(|it| it.rate_milli(it.handled));
            let handled = handled.fold(0, u64::saturating_add) / 1_000;
            format!("{} a second", text::count(handled, "message"))
        }
        TypedRecord::Set(_, set) if set.is_named => "named shards".to_owned(),
        TypedRecord::Set(_, set) => text::count(set.count.into(), "shard"),
        TypedRecord::Described(_, described) => {
            format!("{} asked for", text::count(described.count.into(), "partition"))
        }
        TypedRecord::PartitionStatus(_, status) => {
            let worker = status.worker.as_ref().map(|it| format!(" on {it}")).unwrap_or_default();
            let colon = if status.error.is_empty() { "" } else { ": " };
            format!("{}{worker}{colon}{}", status.state, status.error)
        }
        TypedRecord::AllocationStatus(_, status) => lease_summary(status),
        TypedRecord::PoolUnits(_, pool) => super::pools::units(&pool.units),
        TypedRecord::PartitionNeeds(_, own) => {
            super::shards::needs(&own.needs, &own.requires).unwrap_or_default()
        }
        TypedRecord::Holding(_, holding) => holding_summary(holding),
        TypedRecord::Replicas(_, it) => super::status::copies(it),
        TypedRecord::Route(_, it) => super::views::route(it),
        TypedRecord::Grant(_, it) => super::views::grant(it),
        TypedRecord::Path(_, it) => super::views::path(it),
        TypedRecord::Link(_, link) => {
            let error = link.error().map(|it| format!(": {it}")).unwrap_or_default();
            format!("{} -> {}, {}{error}", link.from.address, link.to.address, link.state())
        }
        TypedRecord::Member(_, member) => member.state.to_string(),
        TypedRecord::Pool(_, pool) => {
            let (resources, tenants) = (pool.capacity.len() as u64, pool.tenants.len() as u64);
            format!("{}, {}", text::count(resources, "resource"), text::count(tenants, "tenant"))
        }
        TypedRecord::Allocation(_, allocation) => allocation_summary(allocation),
        TypedRecord::Action(_, action) => {
            let text = format!("{} {}", action.subjects.join(", "), action.detail);
            text::short_cell(text.trim().as_bytes())
        }
        TypedRecord::Alert(_, alert) => format!("{}: {}", alert.severity, alert.message),
        TypedRecord::Edge(..)
        | TypedRecord::Window(..)
        | TypedRecord::Reply(..)
        | TypedRecord::Deletions(..)
        | TypedRecord::Expiry(..)
        | TypedRecord::LastSwitch(..)
        | TypedRecord::ProvisionalId(..)
        | TypedRecord::LastWrite(..)
        | TypedRecord::Quota(..)
        | TypedRecord::Policy(..) => String::new(),
        TypedRecord::Setting(_, value) => value.to_owned(),
        TypedRecord::Worker(_, worker) => worker.address.clone(),
        TypedRecord::Network(name, network) => network_summary(name.as_ref(), network),
        TypedRecord::Partition(id, partition) => partition_summary(id.as_ref(), partition),
        TypedRecord::ConnectionStatus(_, status) => match status.error.as_ref() {
            "" => status.state.as_str().to_owned(),
            error => text::shorten(&format!("{}: {error}", status.state.as_str())),
        },
        TypedRecord::Connection(_, connection) => {
            let edges: Vec<_> =
                connection.edges.iter().map(|e| format!("{}->{}", e.from, e.to)).collect();
            text::shorten(&edges.join(" "))
        }
    }
}

fn listed<'a, T: ToString + 'a>(all: impl IntoIterator<Item = &'a T>) -> String {
    let all: Vec<_> = all.into_iter().map(ToString::to_string).collect();
    text::shorten(&all.join(", "))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn entry(value: &'static [u8], version: u64) -> Versioned<Record> {
        Versioned {
            created: Revision(1),
            modified: Revision(version),
            version,
            value: Record::Entry(Bytes::from_static(value).into()),
        }
    }

    #[test]
    fn people_get_a_line_per_change_and_no_progress() {
        let key = Key::entry("config/mode");
        let (new, old) = (entry(b"fast", 1), entry(b"slow", 1));
        let shown = Shown { key: &key, current: Some(&new), previous: Some(&old), created: false };
        let created = Shown::record(&key, &new);
        let gone = Shown { key: &key, current: None, previous: None, created: false };
        assert_eq!(
            lines(&Step::Changes(Revision(12), vec![created, shown, gone], &Origin::default())),
            "      12  + entry      config/mode  fast\n      \
             12  ~ entry      config/mode  fast  (was slow)\n      \
             12  - entry      config/mode\n"
        );
        assert_eq!(lines(&Step::Progress(Revision(12))), "");
    }

    #[test]
    fn a_revision_of_the_history_is_one_line() {
        let key = Key::entry("config/mode");
        let new = entry(b"fast", 1);
        let created = Shown::record(&key, &new);
        let origin = Origin { label: "ops".into(), reason: "too slow".into() };
        assert_eq!(
            line(&Step::Changes(Revision(12), vec![created, created, created], &origin)),
            "      12  + entry      config/mode  fast  (and 2 more)  by ops: too slow\n"
        );
        assert_eq!(
            line(&Step::Changes(Revision(3), vec![created], &Origin::default())),
            "       3  + entry      config/mode  fast\n"
        );
    }
}
