//! `snapshot restore`: a new cluster from a backup.

use std::path::PathBuf;

use anyhow::Result;
use quorate_core::{Account, AccountName, MemberId};
use quorate_node::config::Config;
use quorate_replica::restore::{
    Choice, RestoreFailure,
    internal::{Created, Prober, restore_alone, restore_members},
};
use serde::Serialize;

use super::{read, refused};
use crate::{
    args::SnapshotRestore,
    commands::{Context, config::load, recover},
    failure::Failure,
    output::{self, text},
};

/// A new cluster, as `snapshot restore` and `recover` report it.
#[derive(Serialize)]
pub(in crate::commands) struct RestoredRow {
    cluster_id: String,
    restore_epoch: u64,
    revision: u64,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    revision_raised: bool,
    records: usize,
    accounts: usize,
    /// The accounts, which include any that were deleted or changed after the data was saved.
    restored_accounts: Vec<RestoredAccount>,
    members: Vec<u64>,
    missing: Vec<u64>,
    /// Absolute, in the order of `members`.
    data_dirs: Vec<PathBuf>,
    /// Where the old data is kept.
    set_aside_dirs: Vec<PathBuf>,
    lock_wait_ms: u64,
    partition_wait_ms: u64,
}

/// An account of a new cluster, with the names of its roles and the ids of its tokens.
#[derive(Serialize)]
struct RestoredAccount {
    name: String,
    roles: Vec<String>,
    tokens: Vec<String>,
}

impl RestoredAccount {
    fn new((name, account): &(AccountName, Account)) -> Self {
        Self {
            name: name.to_string(),
            roles: account.roles.iter().map(ToString::to_string).collect(),
            tokens: account.tokens.keys().map(ToString::to_string).collect(),
        }
    }

    fn line(&self) -> String {
        let [roles, tokens] = [&self.roles, &self.tokens]
            .map(|names| if names.is_empty() { "none".to_owned() } else { names.join(", ") });
        format!("  account {}: roles {roles}; tokens {tokens}", self.name)
    }
}

impl RestoredRow {
    pub(in crate::commands) fn new(created: &Created, data_dirs: Vec<PathBuf>) -> Self {
        let restored = &created.restored;
        let ids = |members: &[MemberId]| members.iter().map(|id| id.get()).collect();
        Self {
            cluster_id: restored.identity.cluster_id.to_string(),
            restore_epoch: restored.identity.restore_epoch.get(),
            revision: restored.revision.get(),
            revision_raised: created.is_revision_raised,
            records: restored.records,
            accounts: restored.accounts,
            restored_accounts: created.accounts.iter().map(RestoredAccount::new).collect(),
            members: ids(&restored.members),
            missing: ids(&restored.missing),
            data_dirs,
            set_aside_dirs: created.set_aside.clone(),
            lock_wait_ms: created.lock_wait_ms,
            partition_wait_ms: created.partition_wait_ms,
        }
    }

    /// Formats the human-readable report, which begins with `verb`.
    pub(in crate::commands) fn lines(&self, verb: &str) -> Vec<String> {
        let Self { cluster_id, restore_epoch, revision, records, .. } = self;
        let mut lines = vec![format!(
            "{verb} {} at revision {revision} with {records} records: cluster {cluster_id}, \
             restore epoch {restore_epoch}",
            named(&self.members),
        )];
        for (member, dir) in self.members.iter().zip(&self.data_dirs) {
            lines.push(format!("the data directory of coordinator {member} is {}", dir.display()));
        }
        let [locks, partitions] =
            [self.lock_wait_ms, self.partition_wait_ms].map(|ms| ms.div_ceil(1_000));
        if locks + partitions > 0 {
            lines.push(format!(
                "former holders may still run: locks are granted {locks}s after the start, and partitions after {partitions}s"
            ));
        }
        if self.accounts > 0 {
            let accounts = text::count(self.accounts as u64, "account");
            lines.push(format!(
                "{accounts} can log in as listed. Repeat any later deletion of an account, or revocation of a role or token:"
            ));
            lines.extend(self.restored_accounts.iter().map(RestoredAccount::line));
        }
        for dir in &self.set_aside_dirs {
            lines.push(format!("its old data is kept in {}", dir.display()));
        }
        lines
    }
}

pub(super) async fn run(context: &Context, args: SnapshotRestore) -> Result<()> {
    let configs = configs(&args)?;
    let options = recover::options(args.overrides);
    let is_alone = is_alone(&args, &configs)?;
    let dirs: Vec<_> = match &configs[..] {
        [] => args.data_dir.iter().map(|dir| recover::absolute(dir)).collect(),
        _ => configs.iter().map(|config| config.node.data_dir.clone()).collect(),
    };
    dirs.iter().for_each(|dir| recover::warn_if_root(dir));
    // The certificates need not be on the machine that restores.
    let prober = Prober::of(&configs).unwrap_or_else(|error| {
        output::note(&format!("warning: cannot check whether the former cluster runs: {error}"));
        Prober::default()
    });
    let read = || read(&args.file);
    let restored = if is_alone {
        restore_alone(read, (&dirs[0], &configs), &prober, options).await
    } else {
        let choice = Choice { cluster_id: args.cluster_id, restore_epoch: args.restore_epoch };
        restore_members(read, (&configs, choice), &prober, options).await
    };
    let created = restored.map_err(|error| explain(&error))?;
    created.warnings.iter().for_each(|it| output::note(&format!("warning: {it}")));
    let row = RestoredRow::new(&created, dirs[..created.restored.members.len()].to_vec());
    if !row.missing.is_empty() {
        output::note(&format!(
            "warning: {} not restored yet. Before you start the cluster, restore \
             again with --alone, so that the others join; or restore what is missing from the same \
             backup, with --cluster-id {} --restore-epoch {}",
            named(&row.missing),
            row.cluster_id,
            row.restore_epoch,
        ));
    }
    let mut lines = row.lines("restored");
    if is_alone {
        lines.push(recover::next_steps(configs.first()).to_owned());
    }
    context.output.lines(&lines.join("\n"), &row)
}

/// Whether the new cluster begins with one member, which the others join.
fn is_alone(args: &SnapshotRestore, configs: &[Config]) -> Result<bool, Failure> {
    let cluster = |it: &Config| (it.seeds.is_some(), it.cluster.name.clone());
    let has_seeds = configs.iter().any(|server| server.seeds.is_some());
    if has_seeds && configs.iter().any(|server| cluster(server) != cluster(&configs[0])) {
        let message = "the configurations differ in [cluster]: all or none must have seeds, and \
                       the name must be the same";
        return Err(Failure::usage(message));
    }
    let is_alone = args.alone || has_seeds || configs.is_empty();
    if is_alone && args.cluster_id.is_some() {
        return Err(Failure::usage(
            "--cluster-id is only for restoring further initial coordinators",
        )
        .hint("with seeds or --alone, restore one coordinator only: the others join it"));
    }
    Ok(is_alone)
}

fn named(members: &[u64]) -> String {
    let ids: Vec<_> = members.iter().map(u64::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "coordinator" } else { "coordinators" }, ids.join(", "))
}

/// Loads the members' configurations, applies the `--data-dir` overrides, and makes the directories absolute.
fn configs(args: &SnapshotRestore) -> Result<Vec<Config>> {
    let is_embedded = args.config.is_empty() && args.data_dir.len() == 1;
    if !is_embedded && !args.data_dir.is_empty() && args.data_dir.len() != args.config.len() {
        let (dirs, configs) = (args.data_dir.len(), args.config.len());
        let message = format!("--config is given {configs} times, but --data-dir {dirs} times");
        return Err(Failure::usage(message)
            .hint("give a --data-dir for each --config, in the same order")
            .into());
    }
    let load_one = |(at, path): (usize, &PathBuf)| {
        let mut server = load(path, args.data_dir.get(at).map(PathBuf::as_path))?;
        let dir = &mut server.node.data_dir;
        *dir = recover::absolute(dir);
        Ok(server)
    };
    args.config.iter().enumerate().map(load_one).collect()
}

fn explain(error: &RestoreFailure) -> Failure {
    match error {
        RestoreFailure::ClusterRuns { reason, remedy, .. } => recover::refused(reason, remedy),
        RestoreFailure::Configuration(_) => Failure::usage(error.to_string()),
        RestoreFailure::Write { written, .. } if !written.is_empty() => {
            let dirs: Vec<_> = written.iter().map(|dir| dir.display().to_string()).collect();
            refused(error).hint(format!(
                "{} may hold the new data already: fix the cause, and restore all again",
                dirs.join(" and ")
            ))
        }
        RestoreFailure::Write { .. }
        | RestoreFailure::NotEmpty(_)
        | RestoreFailure::AlreadyRestored(_) => refused(error).hint("nothing was written"),
        _ => refused(error),
    }
}
