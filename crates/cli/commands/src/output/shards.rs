//! Rows of shard sets and of their shards. Their JSON has the fields of the HTTP API.

use std::collections::BTreeMap;

use quorate_client::registry::shard_sets::{ChangedShards, ShardSetSummary};
use quorate_core::{Name, PartitionNeeds, Revision, streams::view::Route};
use quorate_json::values::route_value;
use serde::{Serialize, Serializer};

use super::{
    Row, Table,
    pools::units,
    text::{self, or_dash, pairs},
};

/// How many added shards, and how many removed ones, the text of a change lists. A dry run lists all.
const LISTED_MAX: usize = 20;

/// A shard set.
#[derive(Debug, Serialize)]
pub(crate) struct SetRow {
    name: String,
    count: u32,
    initial_count: u32,
    named: bool,
    options: Options,
    needs: BTreeMap<Name, u64>,
    requires: BTreeMap<String, String>,
    /// Empty if it has none, like the tenant.
    pool: String,
    tenant: String,
    sends_to: Vec<String>,
    workers: u32,
    serving: u32,
    loading: u32,
    releasing: u32,
    unowned: u32,
    failed: u32,
    splitting: u32,
}

#[derive(Debug, Serialize)]
struct Options {
    restart_grace_ms: Option<u64>,
    warm_up_ms: Option<u64>,
    release_deadline_ms: Option<u64>,
    standbys: Option<u32>,
}

/// A change of the shards of a named set.
#[derive(Debug, Serialize)]
pub(crate) struct NamesRow {
    name: String,
    added: Vec<String>,
    removed: Vec<String>,
    /// The shards that existed, and whose own needs have changed.
    updated: Vec<String>,
    /// The size of the set afterwards.
    count: u32,
    /// `None` for a dry run.
    revision: Option<u64>,
}

/// A shard: its route, and what else is known of it.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct ShardRow {
    #[serde(flatten, serialize_with = "serialize_route")]
    route: Route,
    /// Where it differs from its set.
    #[serde(flatten)]
    pub(crate) own: PartitionNeeds,
    /// What it sends to, in addition to what its set does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) sends_to: Vec<String>,
    /// Its reported load, in the unit of its set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) load: Option<f64>,
    /// What it waits for, or what keeps it in place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hold: Option<String>,
}

impl From<&ShardSetSummary> for SetRow {
    fn from(set: &ShardSetSummary) -> Self {
        Self {
            name: set.name.to_string(),
            count: set.count,
            initial_count: set.initial_count,
            named: set.is_named,
            options: Options {
                restart_grace_ms: set.options.restart_grace_ms,
                warm_up_ms: set.options.warm_up_ms,
                release_deadline_ms: set.options.release_deadline_ms,
                standbys: set.options.standbys,
            },
            needs: set.options.needs.clone(),
            requires: set.options.requires.clone(),
            pool: set.options.pool.clone().map(String::from).unwrap_or_default(),
            tenant: set.options.tenant.clone().map(String::from).unwrap_or_default(),
            sends_to: set.sends_to.clone(),
            workers: set.workers,
            serving: set.serving,
            loading: set.loading,
            releasing: set.releasing,
            unowned: set.unowned,
            failed: set.failed,
            splitting: set.splitting,
        }
    }
}

impl SetRow {
    /// Such as `64 shards` or `1 named shard`.
    pub(crate) fn size(&self) -> String {
        text::count(self.count.into(), if self.named { "named shard" } else { "shard" })
    }

    /// Describes the set in a few lines.
    pub(crate) fn heading(&self) -> String {
        let mut shards = self.size();
        if self.splitting > 0 {
            shards += &format!(" (growing; {} yet to split)", self.splitting);
        }
        let workers = text::count(self.workers.into(), "worker");
        let mut heading =
            format!("shard set {}: {shards}, {workers}\noptions: {}\n", self.name, self.options());
        if !self.sends_to.is_empty() {
            heading += &format!("sends to: {}\n", ids(&self.sends_to));
        }
        heading
    }

    /// Lists the options that are on, as the flags name them.
    pub(crate) fn options(&self) -> String {
        let durations = [
            ("restart-grace", self.options.restart_grace_ms),
            ("warm-up", self.options.warm_up_ms),
            ("release-deadline", self.options.release_deadline_ms),
        ];
        let mut parts = Vec::from_iter(self.named.then(|| "named".to_owned()));
        for (flag, millis) in durations {
            match millis {
                Some(millis) if millis.is_multiple_of(1_000) => {
                    parts.push(format!("{flag}={}s", millis / 1_000));
                }
                Some(millis) => parts.push(format!("{flag}={millis}ms")),
                None => {}
            }
        }
        parts.extend(self.options.standbys.map(|count| format!("standbys={count}")));
        for (flag, name) in [("pool", &self.pool), ("tenant", &self.tenant)] {
            if !name.is_empty() {
                parts.push(format!("{flag}={name}"));
            }
        }
        parts.extend(needs(&self.needs, &self.requires));
        if parts.is_empty() { "none".to_owned() } else { parts.join(" ") }
    }
}

impl Row for SetRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.left("NAME", |row| &row.name);
        table.right("SHARDS", |row| row.count);
        table.right("WORKERS", |row| row.workers);
        table.right("SERVING", |row| row.serving);
        table.right("LOADING", |row| row.loading);
        table.right("RELEASING", |row| row.releasing);
        table.right("UNOWNED", |row| row.unowned);
        table.right("FAILED", |row| row.failed);
        table.prose("OPTIONS", Self::options);
    }
}

impl NamesRow {
    pub(crate) fn new(set: &Name, revision: Option<Revision>, change: ChangedShards) -> Self {
        let ChangedShards { added, removed, updated, count, .. } = change;
        let revision = revision.map(Revision::get);
        Self { name: set.to_string(), added, removed, updated, count, revision }
    }

    /// Lists the shards that come and go, and then counts them.
    pub(crate) fn lines(&self) -> String {
        let Self { name: set, added, removed, updated, count, revision } = self;
        let listed_max = if revision.is_some() { LISTED_MAX } else { usize::MAX };
        let mut lines = Vec::new();
        for (sign, names) in [('+', added), ('-', removed), ('~', updated)] {
            for name in names.iter().take(listed_max) {
                lines.push(format!("{sign} {}", text::id(&format!("{set}/{name}"))));
            }
            if names.len() > listed_max {
                lines.push(format!("{sign} and {} more", names.len() - listed_max));
            }
        }

        let has = if revision.is_some() { "has" } else { "would have" };
        let shards = text::count((*count).into(), "shard");
        let mut changes = format!("{} added, {} removed", added.len(), removed.len());
        if !updated.is_empty() {
            changes += &format!(", {} with changed needs", updated.len());
        }
        lines.push(format!("shard set {set} {has} {shards}: {changes}"));
        lines.join("\n")
    }
}

impl ShardRow {
    pub(crate) fn new(route: Route) -> Self {
        Self { route, own: PartitionNeeds::default(), sends_to: Vec::new(), load: None, hold: None }
    }

    fn notes(&self) -> Vec<String> {
        let route = &self.route;
        let mut notes = Vec::new();
        if !route.units.is_empty() {
            notes.push(units(&route.units));
        }
        notes.extend(self.load.map(|load| format!("load {load}")));
        notes.extend(needs(&self.own.needs, &self.own.requires));
        if !self.sends_to.is_empty() {
            notes.push(format!("sends to {}", ids(&self.sends_to)));
        }

        if route.served_by != route.partition {
            notes.push(format!("part of {} until that splits", route.served_by));
        } else if let Some(worker) = &route.moving_to {
            notes.push(format!("moving to {worker}"));
        } else {
            notes.extend(self.hold.clone());
        }
        if !route.error.is_empty() {
            notes.push(format!("last error: {}", route.error));
        }
        notes
    }
}

fn serialize_route<S: Serializer>(route: &Route, serializer: S) -> Result<S::Ok, S::Error> {
    route_value(route).serialize(serializer)
}

impl Row for ShardRow {
    fn columns(table: &mut Table<'_, Self>) {
        table.id("SHARD", |row| text::id(&row.route.partition.to_string()));
        table.left("STATE", |row| row.route.state.as_str());
        table.left("OWNER", |row| or_dash(row.route.owner.as_ref().map(|owner| &owner.worker)));
        table.left("TOKEN", |row| or_dash(row.route.epoch.map(|epoch| epoch.token())));
        table.text("ADDRESS", |row| or_dash(row.route.owner.as_ref().map(|owner| &owner.address)));
        table.prose("NOTE", |row| row.notes().join("; "));
        table.remark("NOTE");
    }
}

/// Such as `needs gpu=1 requires disk=ssd`. `None` if both are empty.
pub(super) fn needs(
    amounts: &BTreeMap<Name, u64>,
    labels: &BTreeMap<String, String>,
) -> Option<String> {
    let parts = [("needs", pairs(amounts)), ("requires", pairs(labels))].into_iter();
    let parts = parts.filter(|(_, list)| !list.is_empty());
    parts.map(|(word, list)| format!("{word} {list}")).reduce(|one, other| one + " " + &other)
}

fn ids(ids: &[String]) -> String {
    ids.iter().map(|id| text::id(id)).collect::<Vec<_>>().join(", ")
}
