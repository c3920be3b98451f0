//! `recover`: turns a stopped surviving member into a new cluster. Also has the helpers shared by
//! the commands that work on a data directory.

use std::{
    io::{self, BufRead as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use quorate_node::{
    config::ServerConfig,
    rejoin,
    restore::internal::{Numbering, Survivor, SurvivorError},
    storage::OpenError,
};
use serde::Serialize;

use super::{Context, config::load, snapshot::RestoredRow};
use crate::{args::Recover, failure::Failure, output};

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
    let config = server.as_ref().map(|server| &server.config);
    let dir = config.map(|config| &config.node.data_dir).or(args.data_dir.as_ref());
    let dir = dir.expect("the parser requires --config or --data-dir");
    let survivor = open(dir).await?;
    if let Some(server) = &server {
        check_identity(&survivor, server)?;
    }
    check_peers(&survivor, server.as_ref()).await?;
    if let Some(removal) = survivor.removal() {
        output::note(&format!(
            "warning: this member was removed, so its data may be old: {removal}"
        ));
    }
    if !args.yes {
        confirm(&survivor)?;
    }

    let raises = args.raise_revision || server.as_ref().is_some_and(|server| server.etcd);
    let numbering = if raises { Numbering::Raised } else { Numbering::Kept };
    let former_cluster_id = survivor.identity().cluster_id.to_string();
    let recovered = survivor.recover(config, numbering).await;
    let (restored, set_aside) = recovered.map_err(|error| explain(dir, &error))?;
    let cluster = RestoredRow::new(&restored, numbering);
    let mut lines = cluster.lines("recovered");
    lines.extend(set_aside.iter().map(|it| format!("its old data is kept in {}", it.display())));
    lines.push(next_steps(server.as_ref()).to_owned());
    let row = RecoveredRow { cluster, former_cluster_id, set_aside };
    context.output.lines(&lines.join("\n"), &row)
}

/// Loads the configuration that the coordinator would start with. Returns `None` without
/// `--config`.
fn configuration(args: &Recover) -> Result<Option<ServerConfig>, Failure> {
    let Some(file) = &args.config else { return Ok(None) };
    let usage = |error| Failure::usage(format!("{}: {error}", file.display()));
    let mut server = load(file)?;
    if let Some(dir) = &args.data_dir {
        server.config.set_data_dir(dir).map_err(usage)?;
    }
    if server.seeds.is_none() {
        server.config = rejoin::follow(server.config).map_err(usage)?;
    }
    Ok(Some(server))
}

/// Checks that the data directory matches the configuration. The coordinator would refuse to start
/// otherwise.
fn check_identity(survivor: &Survivor, server: &ServerConfig) -> Result<(), Failure> {
    let (found, name) = (survivor.identity(), server.config.cluster.name.as_str());
    let id = if server.seeds.is_some() { found.member_id } else { server.config.node.id };
    if (found.member_id, found.cluster_name.as_str()) == (id, name) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the data directory belongs to member {} of cluster {:?}, but the configuration is for \
         member {id} of cluster {name:?}",
        found.member_id, found.cluster_name
    )))
}

/// Refuses if the cluster needs no recovery, and warns of other survivors.
async fn check_peers(survivor: &Survivor, server: Option<&ServerConfig>) -> Result<(), Failure> {
    let running = survivor.running_members(server).await;
    let running = running.map_err(|error| Failure::usage(error.to_string()))?;
    let cluster = survivor.identity().cluster_id;
    if let Some(new) = running.iter().find(|member| member.cluster != cluster) {
        let (id, at) = (new.cluster, &new.address);
        let line = format!("cluster {cluster} was already replaced by cluster {id}, at {at}");
        let hint = "empty this data directory and join that cluster, or stop that cluster first";
        return Err(Failure::rejected(line).hint(hint));
    }
    if !running.is_empty() && survivor.has_quorum_with(&running) {
        let named = running.iter().map(|it| format!("member {} at {}", it.id, it.address));
        let named = named.collect::<Vec<_>>().join(", ");
        let line = format!("cluster {cluster} has not lost its quorum; running: {named}");
        let hint = "start this member instead; to recover anyway, stop the others first";
        return Err(Failure::rejected(line).hint(hint));
    }
    for other in running {
        let newer = other.revision > survivor.revision();
        output::note(&format!(
            "warning: member {} still runs at {}, at revision {}: {}",
            other.id,
            other.address,
            other.revision,
            if newer { "it has newer data, so recover it instead" } else { "it will stop" }
        ));
    }
    Ok(())
}

fn confirm(survivor: &Survivor) -> Result<()> {
    let identity = survivor.identity();
    output::note(&format!(
        "Member {} of cluster {} becomes a new cluster at revision {}, without the other members.",
        identity.member_id,
        identity.cluster_id,
        survivor.revision()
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
pub(super) fn next_steps(server: Option<&ServerConfig>) -> &'static str {
    match server.map(|server| server.seeds.is_some()) {
        Some(true) => {
            "start this member, then the others with empty data directories: they join it"
        }
        Some(false) => {
            "start this member, then run `quorate member rejoin --config FILE` for each of the others"
        }
        None => {
            "start this member; with seeds, the others join it when they start with empty data directories"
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

/// Warns if root is about to create files in another user's directory. Released commands only warn,
/// since their users may change the owner afterwards.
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
        _ => "use the data of another member, or a backup",
    }
}

fn explain(dir: &Path, error: &SurvivorError) -> Failure {
    let dir = dir.display();
    let failure = Failure::rejected(format!("{dir}: {error}"));
    match error {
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
