//! `member rejoin`: brings back a machine whose member lost its data, as a new member.
//!
//! Idempotent: the progress of earlier runs is read from the cluster and from the rejoin note in
//! the data directory, so each step happens once. Nothing is deleted, and nothing is changed before
//! the data directory is locked and known to be writable.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use quorate_client::{Client, ClientConfig, ErrorKind, Member, MemberState, Reason};
use quorate_core::{MemberId, RestoreEpoch};
use quorate_node::config::Config;
use quorate_replica::{
    rejoin::{self, Rejoin as Note},
    restore::internal::DataDir,
};
use serde::Serialize;

use super::{removal, wait::until_promoted};
use crate::{
    args::Rejoin,
    commands::{Context, config::load, recover, serve},
    failure::Failure,
    output,
};

/// The timeout of the liveness probe of a member that is presumed lost.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct RejoinedRow {
    member_id: u64,
    replaces: u64,
    state: &'static str,
    client_address: String,
    peer_address: String,
    set_aside: Option<PathBuf>,
}

/// The rejoining machine, as its configuration and data directory describe it.
struct Machine {
    dir: PathBuf,
    /// Client addresses of the other members in the configuration file.
    others: Vec<String>,
    /// The id of the member that lost its data.
    lost: MemberId,
    peer: String,
    client: String,
    /// The rejoin note, if an earlier run has already registered the machine as another member.
    noted: Option<Note>,
}

/// Removes the lost member, archives its data, adds a new member and promotes it once it has caught
/// up. Contacts the members in the configuration file, unless the command line gives endpoints.
pub(super) async fn run(context: &Context, args: Rejoin) -> Result<()> {
    let server = load(&args.config, args.data_dir.as_deref())?;
    if server.seeds.is_some() {
        return super::rejoin_seeded::run(context, &args, server).await;
    }
    let machine = Machine::read(&args, server)?;
    let mut global = context.global.clone();
    if global.has_default_endpoints() && !machine.others.is_empty() {
        global.endpoints.clone_from(&machine.others);
    }
    let context = Context::new(global)?;
    let result = bring_back(&context, &args, &machine).await;
    context.close().await;
    result
}

async fn bring_back(context: &Context, args: &Rejoin, machine: &Machine) -> Result<()> {
    let client = context.client()?;
    let listed = client.members().await.map_err(|error| context.explain(&error))?;
    let (is_restored, members) =
        (listed.header.restore_epoch > RestoreEpoch(0), listed.value.members);
    let known = members.iter().find(|member| member.id == machine.lost);
    let begun = machine.noted.as_ref().filter(|_| {
        known.is_some_and(|member| {
            matches!(member.state, MemberState::Joining | MemberState::Learner)
        })
    });
    let (note, set_aside) = match begun {
        Some(note) => (note.clone(), None),
        None => machine.begin(context, &client, (&members, is_restored), args.force).await?,
    };
    output::note(&format!("its data directory is {}", machine.dir.display()));
    let options = serve::options_of(&args.config, args.data_dir.as_deref());
    output::note(&format!("start the coordinator, if it is not running: quorate serve {options}"));
    let member = until_promoted(context, &client, note.id).await?;
    let new_id =
        if note.id == note.replaces { String::new() } else { format!(" coordinator {},", note.id) };
    let line = format!("coordinator {} is back as{new_id} a voter", note.replaces);
    let row = RejoinedRow {
        member_id: note.id.get(),
        replaces: note.replaces.get(),
        state: member.state.as_str(),
        client_address: member.client_address,
        peer_address: member.peer_address,
        set_aside,
    };
    context.output.one(&line, &row)
}

impl Machine {
    fn read(args: &Rejoin, mut config: Config) -> Result<Self> {
        let usage = |error: &dyn std::fmt::Display| {
            Failure::usage(format!("{}: {error}", args.config.display()))
        };
        let dir = recover::absolute(&config.node.data_dir);
        let members = config.cluster.initial_members.iter();
        let others = members.filter(|member| member.id != config.node.id);
        let others = others.map(|member| member.client.clone()).collect();
        let noted = Note::read(&dir).map_err(|error| usage(&error))?;
        if let Some(note) = noted.clone() {
            config = note.of(config);
        }
        let (peer, client) = (config.peer_address(), config.client_address());
        for (field, address) in [("peer", &peer), ("client", &client)] {
            if address.starts_with("0.0.0.0:") || address.starts_with("[::]:") {
                let rule = "set it to the address at which others reach this machine";
                return Err(usage(&format!("advertise.{field} = {address:?}: {rule}")).into());
            }
        }
        Ok(Self { dir, others, lost: config.node.id, peer, client, noted })
    }

    /// Performs all steps up to the point where the member can be started. Returns the rejoin note
    /// and the path of the archived data.
    async fn begin(
        &self,
        context: &Context,
        client: &Client,
        (members, is_restored): (&[Member], bool),
        force: bool,
    ) -> Result<(Note, Option<PathBuf>)> {
        let lost = self.lost;
        let elsewhere = |member: &&Member| member.id == lost && member.peer_address != self.peer;
        if let Some(other) = members.iter().find(elsewhere) {
            let (at, here) = (&other.peer_address, &self.peer);
            let line = format!(
                "coordinator {lost} has peer address {at}, but this configuration has {here}"
            );
            return Err(Failure::usage(line).into());
        }
        // If an earlier run lost its note, the member that it added is also at this address.
        let here: Vec<_> = members.iter().filter(|it| it.peer_address == self.peer).collect();
        for member in &here {
            ensure_stopped(context, member).await?;
        }
        recover::warn_if_root(&self.dir);
        let dir = DataDir::lock(&self.dir).map_err(|error| self.unusable(&error))?;

        // A cluster that was recovered or restored without this member has never used its id.
        let is_unused =
            is_restored && here.iter().all(|it| it.id == lost && it.state == MemberState::Joining);
        let readded = if is_unused { self.add_again(context, client).await? } else { None };
        if readded.is_none() {
            let others = here.iter().map(|member| member.id).filter(|id| *id != lost);
            for id in std::iter::once(lost).chain(others) {
                match client.remove_member(id, removal(force)).await {
                    Ok(_) => output::note(&format!("coordinator {id} removed")),
                    Err(error) if is_restored && error.kind() == ErrorKind::NotFound => {}
                    Err(error) => return Err(context.explain(&error)),
                }
            }
        }
        let aside = dir.archive(&[rejoin::FILE]).with_context(|| {
            format!("cannot set the data of coordinator {lost} aside; run this command again")
        })?;
        if let Some(aside) = &aside {
            output::note(&format!("its old data is kept in {}", aside.display()));
        }
        let id = match readded {
            Some(id) => id,
            None => {
                let added = client.add_member(None, &self.peer, &self.client).await;
                added.map_err(|error| context.explain(&error))?.value.id
            }
        };
        let others = members.iter().filter(|member| member.peer_address != self.peer);
        let note = Note {
            id,
            replaces: lost,
            peer: self.peer.clone(),
            client: self.client.clone(),
            join: others.map(|member| member.peer_address.clone()).collect(),
        };
        note.write(&self.dir).with_context(|| format!("cannot write to {}", self.dir.display()))?;
        output::note(&format!(
            "coordinator {id} added{}",
            if id == lost { "" } else { " in its place" }
        ));
        Ok((note, aside))
    }

    /// Adds the member under its former id. Returns `None` if the cluster has used that id.
    async fn add_again(&self, context: &Context, client: &Client) -> Result<Option<MemberId>> {
        match client.add_member(Some(self.lost), &self.peer, &self.client).await {
            Ok(added) => Ok(Some(added.value.id)),
            Err(error) if error.reason() == Some(Reason::AlreadyExists) => Ok(None),
            Err(error) => Err(context.explain(&error)),
        }
    }

    fn unusable(&self, error: &quorate_storage::OpenError) -> Failure {
        let line = format!("cannot set the data of coordinator {} aside: {error}", self.lost);
        Failure::rejected(line).hint(recover::remedy(error)).hint("nothing was changed")
    }
}

/// Fails if the member responds. A running member has not lost its data, whatever the directory
/// contains.
async fn ensure_stopped(context: &Context, member: &Member) -> Result<()> {
    let address = &member.client_address;
    let Ok(alone) = Client::secured(ClientConfig::new([address]), context.security.clone()) else {
        return Ok(());
    };
    let Some(endpoint) = alone.endpoints().first() else { return Ok(()) };
    let answer = alone.status(endpoint).timeout(LIVENESS_TIMEOUT).await;
    if answer.is_ok_and(|status| status.header.member_id == member.id) {
        let line = format!("coordinator {} is running: it responds at {address}", member.id);
        return Err(Failure::rejected(line).hint("stop the coordinator first").into());
    }
    Ok(())
}
