//! Rows of shard sets and of their shards. Their JSON is that of the HTTP API.

use quorate_client::registry::shard_sets::{ChangedShards, ShardSetSummary};
use quorate_core::{Key, Name, Record, Revision, streams::view::Route};
use quorate_json::values::record_value;
use serde::{Serialize, Serializer};

use super::{
    Column::{self, Id, Left, Prose, Right, Text},
    Row, text,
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
    /// The size of the set afterwards.
    count: u32,
    /// `None` for a dry run.
    revision: Option<u64>,
}

/// A shard, as its route describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShardRow(pub(crate) Route);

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

    /// Describes the set in two lines.
    pub(crate) fn heading(&self) -> String {
        let mut shards = self.size();
        if self.splitting > 0 {
            shards += &format!(" (growing; {} yet to split)", self.splitting);
        }
        let workers = text::count(self.workers.into(), "worker");
        format!("shard set {}: {shards}, {workers}\noptions: {}\n", self.name, self.options())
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
        if parts.is_empty() { "none".to_owned() } else { parts.join(" ") }
    }
}

impl Row for SetRow {
    const COLUMNS: &'static [Column] = &[
        Left("NAME"),
        Right("SHARDS"),
        Right("WORKERS"),
        Right("SERVING"),
        Right("LOADING"),
        Right("RELEASING"),
        Right("UNOWNED"),
        Right("FAILED"),
        Prose("OPTIONS"),
    ];

    fn cells(&self) -> Vec<String> {
        let Self { count, workers, serving, loading, releasing, unowned, failed, .. } = self;
        let mut cells = vec![self.name.clone()];
        cells.extend(
            [count, workers, serving, loading, releasing, unowned, failed].map(u32::to_string),
        );
        cells.push(self.options());
        cells
    }
}

impl NamesRow {
    pub(crate) fn new(set: &Name, revision: Option<Revision>, change: ChangedShards) -> Self {
        let ChangedShards { added, removed, count, .. } = change;
        Self { name: set.to_string(), added, removed, count, revision: revision.map(Revision::get) }
    }

    /// Lists the shards that come and go, and then counts them.
    pub(crate) fn lines(&self) -> String {
        let Self { name: set, added, removed, count, revision } = self;
        let listed_max = if revision.is_some() { LISTED_MAX } else { usize::MAX };
        let mut lines = Vec::new();
        for (sign, names) in [('+', added), ('-', removed)] {
            for name in names.iter().take(listed_max) {
                lines.push(format!("{sign} {}", text::id(&format!("{set}/{name}"))));
            }
            if names.len() > listed_max {
                lines.push(format!("{sign} and {} more", names.len() - listed_max));
            }
        }

        let has = if revision.is_some() { "has" } else { "would have" };
        let shards = text::count((*count).into(), "shard");
        let changes = format!("{} added, {} removed", added.len(), removed.len());
        lines.push(format!("shard set {set} {has} {shards}: {changes}"));
        lines.join("\n")
    }
}

impl Serialize for ShardRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let key = Key::of::<Route>(&self.0.partition);
        record_value(&key, &Record::Route(self.0.clone().into())).serialize(serializer)
    }
}

impl Row for ShardRow {
    const COLUMNS: &'static [Column] =
        &[Id("SHARD"), Left("STATE"), Left("OWNER"), Left("TOKEN"), Text("ADDRESS"), Prose("NOTE")];
    const ENDS_WITH_REMARK: bool = true;

    fn cells(&self) -> Vec<String> {
        let route = &self.0;
        let owner = route.owner.as_ref();
        let token = route.epoch.map(|epoch| epoch.token().to_string());
        let target = route.moving_to.as_ref().map(|worker| format!("moving to {worker}"));
        let parent = (route.served_by != route.partition)
            .then(|| format!("part of {} until that splits", route.served_by));
        let error = (!route.error.is_empty()).then(|| format!("last error: {}", route.error));
        let notes: Vec<_> = [parent.or(target), error].into_iter().flatten().collect();
        vec![
            text::id(&route.partition.to_string()),
            route.state.as_str().to_owned(),
            text::or_dash(owner.map(|owner| owner.worker.as_str())),
            text::or_dash(token.as_deref()),
            text::or_dash(owner.map(|owner| owner.address.as_str())),
            notes.join("; "),
        ]
    }
}
