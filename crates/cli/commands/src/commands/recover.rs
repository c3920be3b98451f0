//! `recover`: turns a stopped surviving member into a new cluster. Also has the helpers shared by
//! the commands that work on a data directory.

use std::{
    io::{self, BufRead as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use quorate_node::config::Config;
use quorate_replica::{
    rejoin,
    restore::internal::{Options, Prober, Survivor, SurvivorError},
};
use quorate_storage::{
    BackupPieces, OpenError,
    internal::{DataDir, holds_member},
};
use serde::Serialize;

use super::{Context, config::load, snapshot::RestoredRow};
use crate::{
    args::{Overrides, Recover},
    failure::Failure,
    output,
};

const AS_OWNER: &str = "run this command as the coordinator's user";

#[derive(Serialize)]
struct RecoveredRow {
    #[serde(flatten)]
    cluster: RestoredRow,
    former_cluster_id: String,
    set_aside: Option<PathBuf>,
}

/// Runs all checks, asks for confirmation, and replaces the data.
pub(super) async fn run(context: &Context, args: Recover) -> Result<()> {
    let server = configuration(&args)?;
    let config = server.as_ref();
    let dir = config.map(|config| &config.node.data_dir).or(args.data_dir.as_ref());
    let dir = &absolute(dir.expect("the parser requires --config or --data-dir"));
    let survivor = open(dir).await?;
    if let Some(server) = &server {
        check_identity(&survivor, server)?;
    }
    let options = options(args.overrides);
    let prober = Prober::of(server.as_slice());
    let prober = prober.map_err(|error| Failure::usage(format!("security: {error}")))?;
    let source = survivor.check(&prober, options).await.map_err(|error| explain(dir, &error))?;
    source.warnings.iter().for_each(|it| output::note(&format!("warning: {it}")));
    if let Some(removal) = survivor.removal() {
        output::note(&format!(
            "warning: this coordinator was removed, so its data may be old: {removal}"
        ));
    }
    if !args.yes {
        confirm(&survivor, dir)?;
    }

    let former_cluster_id = survivor.identity().cluster_id.to_string();
    let recovered = survivor.recover(source, config).await;
    let created = recovered.map_err(|error| explain(dir, &error))?;
    let cluster = RestoredRow::new(&created, vec![dir.clone()]);
    let mut lines = cluster.lines("recovered");
    lines.push(next_steps(server.as_ref()).to_owned());
    let set_aside = created.set_aside.first().cloned();
    let row = RecoveredRow { cluster, former_cluster_id, set_aside };
    context.output.lines(&lines.join("\n"), &row)
}

/// Loads the configuration that the coordinator would start with. Returns `None` without
/// `--config`.
fn configuration(args: &Recover) -> Result<Option<Config>, Failure> {
    let Some(file) = &args.config else { return Ok(None) };
    let usage = |error| Failure::usage(format!("{}: {error}", file.display()));
    let mut server = load(file, args.data_dir.as_deref())?;
    if server.seeds.is_none() {
        server = rejoin::follow(server).map_err(usage)?;
    }
    Ok(Some(server))
}

/// Checks that the data directory matches the configuration. The coordinator would refuse to start
/// otherwise.
fn check_identity(survivor: &Survivor, server: &Config) -> Result<(), Failure> {
    let (found, name) = (survivor.identity(), server.cluster.name.as_str());
    let id = if server.seeds.is_some() { found.member_id } else { server.node.id };
    if (found.member_id, found.cluster_name.as_str()) == (id, name) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the data directory belongs to coordinator {} of cluster {:?}, but the configuration is for \
         coordinator {id} of cluster {name:?}",
        found.member_id, found.cluster_name
    )))
}

/// Converts the arguments that `recover` and `snapshot restore` share.
pub(super) fn options(overrides: Overrides) -> Options {
    let mut options = Options::default();
    (options.is_forced, options.lease_wait) = (overrides.force, overrides.lease_wait);
    options
}

/// The failure of a command that running members have made needless or harmful.
pub(super) fn refused(reason: &str, remedy: &'static str) -> Failure {
    Failure::rejected(reason.to_owned()).hint(remedy).hint(
        "nothing was changed; --force replaces that cluster, and loses the writes that only it has",
    )
}

/// Resolves a data directory against the working directory, which may not be the coordinator's.
pub(super) fn absolute(dir: &Path) -> PathBuf {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned())
}

fn confirm(survivor: &Survivor, dir: &Path) -> Result<()> {
    let (identity, (term, index)) = (survivor.identity(), survivor.last_log());
    output::note(&format!(
        "Coordinator {} of cluster {} becomes a new cluster at revision {}, without the other coordinators.",
        identity.member_id,
        identity.cluster_id,
        survivor.revision()
    ));
    output::note(&format!(
        "Its data directory is {}, and its last log entry is {term}/{index} (term/index).",
        dir.display()
    ));
    output::note(
        "Writes that only they have are lost, and all sessions end. Type yes to continue:",
    );
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer).context("cannot read the confirmation")?;
    if answer.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    let failure = Failure::rejected("not confirmed: nothing was changed");
    Err(failure.hint("in a script, confirm with --yes").into())
}

/// Returns the instructions for growing a single-member cluster again.
pub(super) fn next_steps(server: Option<&Config>) -> &'static str {
    match server.map(|server| server.seeds.is_some()) {
        Some(true) => {
            "start this coordinator, then the others with empty data directories: they join it\n\
             to set the old data of another aside, run `quorate member rejoin --config FILE` there first"
        }
        Some(false) => {
            "start this coordinator, then run `quorate member rejoin --config FILE` for each of the others"
        }
        None => {
            "start this coordinator; with seeds, the others join it when they start with empty data directories"
        }
    }
}

/// Locks and reads the data directory of a stopped coordinator.
pub(super) async fn open(dir: &Path) -> Result<Survivor, Failure> {
    if let Some(message) = root_problem(dir) {
        return Err(Failure::rejected(message).hint(AS_OWNER));
    }
    Survivor::open(dir).await.map_err(|error| explain(dir, &error))
}

/// Reads the data directory of a stopped coordinator as a backup. A directory that opening would convert is read from a
/// temporary copy, so that its own release can still start on it.
pub(super) async fn back_up(dir: &Path) -> Result<BackupPieces, Failure> {
    if root_problem(dir).is_none() && holds_member(dir).unwrap_or(false) {
        let failed = |error: OpenError| explain(dir, &error.into());
        let locked = DataDir::lock(dir).map_err(failed)?;
        if locked.needs_conversion() {
            let copy = tempfile::tempdir().map_err(|error| failed(error.into()))?;
            locked.copy_to(copy.path()).map_err(|error| failed(error.into()))?;
            let survivor = Survivor::open(copy.path()).await;
            return Ok(survivor.map_err(|error| explain(dir, &error))?.into_backup());
        }
    }
    Ok(open(dir).await?.into_backup())
}

/// Warns if root is about to create files in another user's directory. That is no error, since the
/// user may change their owner afterwards.
pub(super) fn warn_if_root(dir: &Path) {
    if let Some(message) = root_problem(dir) {
        output::note(&format!("warning: {message}: change their owner afterwards"));
    }
}

fn root_problem(dir: &Path) -> Option<String> {
    // A volume may belong to root and be writable by a group.
    let owner = dir.join("identity").metadata().or_else(|_| dir.metadata()).ok()?.uid();
    (rustix::process::geteuid().is_root() && owner != 0).then(|| {
        format!("{} belongs to user {owner}, who cannot use files that root creates", dir.display())
    })
}

/// Returns the hint for a data directory that cannot be locked or read.
pub(super) fn remedy(error: &OpenError) -> &'static str {
    match error {
        OpenError::Locked { .. } => "stop the coordinator first",
        OpenError::Io(error) if error.kind() == io::ErrorKind::PermissionDenied => AS_OWNER,
        OpenError::Io(_) => "the data directory must be writable and have free space",
        _ => "use the data of another coordinator, or a backup",
    }
}

fn explain(dir: &Path, error: &SurvivorError) -> Failure {
    let dir = dir.display();
    let failure = Failure::rejected(format!("{dir}: {error}"));
    match error {
        SurvivorError::Refused(refusal) => refused(&refusal.reason, refusal.remedy),
        // The error's own message advises a rejoin, which needs a quorum.
        SurvivorError::Open(open @ OpenError::Damaged(cause)) => {
            Failure::rejected(format!("{dir} is corrupt: {cause}")).hint(remedy(open))
        }
        SurvivorError::Open(open @ OpenError::Locked { .. }) => {
            Failure::rejected(format!("{dir} is in use by another process")).hint(remedy(open))
        }
        SurvivorError::Open(open) => failure.hint(remedy(open)),
        SurvivorError::Stage(_) => failure
            .hint("nothing was changed; the volume needs space for a second copy of the state"),
        SurvivorError::Commit(_) => failure.hint("fix the cause and run this command again"),
        _ => failure,
    }
}
