//! `member rejoin`: a machine whose member lost its data comes back as a new member.
//!
//! Each step is done once, however often the command is run: what was done is read from the
//! cluster and from the note in the data directory. Nothing is deleted.

use std::{
    collections::BTreeSet,
    path::PathBuf,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result};
use quorate_client::{Client, ClientConfig, Member, MemberState};
use quorate_core::MemberId;
use quorate_node::{rejoin::Rejoin as Note, storage};
use serde::Serialize;

use super::{removal, wait::until_promoted};
use crate::{
    args::Rejoin,
    commands::{Context, config::load_with_id, serve},
    failure::Failure,
    output,
};

/// How long a member that is taken for lost has to say that it lives.
const LIVES_MAX: Duration = Duration::from_secs(1);

#[derive(Serialize)]
struct RejoinedRow {
    member_id: u64,
    replaces: u64,
    state: &'static str,
    client_address: String,
    peer_address: String,
    set_aside: Option<PathBuf>,
}

/// The machine that comes back.
struct Machine {
    dir: PathBuf,
    /// Client addresses of the other members in the configuration file.
    others: Vec<String>,
    /// The member that it was.
    lost: MemberId,
    peer: String,
    client: String,
    /// Whether an earlier run has made it another member.
    noted: Option<Note>,
}

/// Removes the lost member, sets its data aside, adds a new one, waits and promotes. Asks the members in the
/// configuration file unless the command line names others.
pub(super) async fn run(context: &Context, args: Rejoin) -> Result<()> {
    let machine = Machine::read(&args)?;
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
    let members = client.members().await.map_err(|error| context.explain(&error))?.value.members;
    let known = members.iter().find(|member| member.id == machine.lost);
    let begun = machine.noted.as_ref().filter(|_| {
        known.is_some_and(|member| {
            matches!(member.state, MemberState::Joining | MemberState::Learner)
        })
    });
    let (note, set_aside) = match begun {
        Some(note) => (note.clone(), None),
        None => machine.begin(context, &client, &members, args.force).await?,
    };
    let options = serve::options_of(&args.config, args.data_dir.as_deref());
    output::note(&format!("start the coordinator, if it is not running: quorate serve {options}"));
    let member = until_promoted(context, &client, note.id).await?;
    let line = format!("member {} is back as member {}, a voter", note.replaces, note.id);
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
    fn read(args: &Rejoin) -> Result<Self> {
        let usage = |error: &dyn std::fmt::Display| {
            Failure::usage(format!("{}: {error}", args.config.display()))
        };
        let instead = "with seeds, start the coordinator with an empty data directory: it rejoins";
        let mut config = load_with_id(&args.config, instead)?.config;
        if let Some(dir) = &args.data_dir {
            config.set_data_dir(dir)?;
        }
        let dir = config.node.data_dir.clone();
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

    /// Everything up to the point where the member can be started.
    async fn begin(
        &self,
        context: &Context,
        client: &Client,
        members: &[Member],
        force: bool,
    ) -> Result<(Note, Option<PathBuf>)> {
        let lost = self.lost;
        let elsewhere = |member: &&Member| member.id == lost && member.peer_address != self.peer;
        if let Some(other) = members.iter().find(elsewhere) {
            let (at, here) = (&other.peer_address, &self.peer);
            let line =
                format!("member {lost} has peer address {at}, but this configuration has {here}");
            return Err(Failure::usage(line).into());
        }
        // Should an earlier run have lost its note, there is another one at this address.
        let mut here: BTreeSet<MemberId> = BTreeSet::from([lost]);
        for member in members.iter().filter(|member| member.peer_address == self.peer) {
            is_stopped(context, member).await?;
            here.insert(member.id);
        }
        storage::check_unused(&self.dir).map_err(|error| self.in_use(&error))?;

        for id in here {
            let removed = client.remove_member(id, removal(force)).await;
            removed.map_err(|error| context.explain(&error))?;
            output::note(&format!("member {id} removed"));
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let aside = storage::set_aside(&self.dir, &format!(".member-{lost}-{now}"));
        let aside = aside.map_err(|error| self.in_use(&error))?;
        if let Some(aside) = &aside {
            output::note(&format!("its old data is kept in {}", aside.display()));
        }
        let added = client.add_member(None, &self.peer, &self.client).await;
        let id = added.map_err(|error| context.explain(&error))?.value.id;
        let others = members.iter().filter(|member| member.peer_address != self.peer);
        let note = Note {
            id,
            replaces: lost,
            peer: self.peer.clone(),
            client: self.client.clone(),
            join: others.map(|member| member.peer_address.clone()).collect(),
        };
        note.write(&self.dir).with_context(|| format!("cannot write to {}", self.dir.display()))?;
        output::note(&format!("member {id} added in its place"));
        Ok((note, aside))
    }

    fn in_use(&self, error: &storage::OpenError) -> Failure {
        let line = format!("cannot set the data of member {} aside: {error}", self.lost);
        match error {
            storage::OpenError::Locked { .. } => {
                Failure::rejected(line).hint("stop the coordinator first")
            }
            _ => Failure::rejected(line),
        }
    }
}

/// Whatever is in the directory, a member that answers has not lost its data.
async fn is_stopped(context: &Context, member: &Member) -> Result<()> {
    let address = &member.client_address;
    let Ok(alone) = Client::secured(ClientConfig::new([address]), context.security.clone()) else {
        return Ok(());
    };
    let Some(endpoint) = alone.endpoints().first() else { return Ok(()) };
    let answer = alone.status(endpoint).timeout(LIVES_MAX).await;
    if answer.is_ok_and(|status| status.header.member_id == member.id) {
        let line = format!("member {} is running: it responds at {address}", member.id);
        return Err(Failure::rejected(line).hint("stop the coordinator first").into());
    }
    Ok(())
}
