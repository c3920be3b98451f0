//! `member`: lists the coordinators, transfers leadership and changes the membership.

mod list;
mod rejoin;
mod rejoin_seeded;
mod replace;
mod wait;

use anyhow::Result;
use quorate_client::{Member, MemberState, Removal, cluster::roster};
use quorate_core::MemberId;
use serde::Serialize;

use super::{Context, status::Survey};
use crate::args::{Follow, MemberCommand};

#[derive(Serialize)]
struct TransferRow {
    leader_id: u64,
    term: u64,
}

#[derive(Serialize)]
struct ShrunkRow {
    removed: Vec<u64>,
}

/// The output of a membership change.
#[derive(Serialize)]
struct ChangedRow {
    member_id: u64,
    state: &'static str,
    client_address: String,
    peer_address: String,
}

impl From<Member> for ChangedRow {
    fn from(member: Member) -> Self {
        Self {
            member_id: member.id.get(),
            state: member.state.as_str(),
            client_address: member.client_address,
            peer_address: member.peer_address,
        }
    }
}

/// Runs a `member` subcommand.
pub(super) async fn run(context: &Context, command: MemberCommand) -> Result<()> {
    match command {
        MemberCommand::List(Follow { watch: true }) => list::follow(context).await,
        MemberCommand::List(_) => list::list(context).await,
        MemberCommand::Transfer { id } => transfer(context, id.map(MemberId)).await,
        MemberCommand::Add { id, addresses } => {
            let call =
                context.client()?.add_member(id.map(MemberId), addresses.peer, addresses.client);
            let member = call.await.map_err(|error| context.explain(&error))?.value;
            let line = match member.state {
                MemberState::Joining => format!(
                    "coordinator {} added: start it with node.id = {0} and cluster.join, then make it a voter \
                     with `quorate member promote {0}`. If it starts with cluster.seeds instead, it gets a new id, \
                     and this one is removed",
                    member.id
                ),
                state => format!("coordinator {} already exists: {}", member.id, state.as_str()),
            };
            context.output.one(&line, &ChangedRow::from(member))
        }
        MemberCommand::Promote { id, wait } => {
            let (client, id) = (context.client()?, MemberId(id));
            let member = if wait {
                wait::until_promoted(context, &client, id).await?
            } else {
                let call = client.promote_member(id);
                call.await.map_err(|error| context.explain(&error))?.value
            };
            context.output.one(&format!("coordinator {id} is a voter"), &ChangedRow::from(member))
        }
        MemberCommand::Remove { id, force } => {
            let call = context.client()?.remove_member(MemberId(id), removal(force));
            let member = call.await.map_err(|error| context.explain(&error))?.value;
            context.output.one(&format!("coordinator {id} removed"), &ChangedRow::from(member))
        }
        MemberCommand::Shrink { ids } => shrink(context, ids).await,
        MemberCommand::Replace(args) => replace::run(context, args).await,
        MemberCommand::Rejoin(args) => rejoin::run(context, args).await,
    }
}

fn removal(force: bool) -> Removal {
    if force { Removal::Forced } else { Removal::KeepingQuorum }
}

async fn shrink(context: &Context, removed: Vec<u64>) -> Result<()> {
    let call = roster::shrink(&context.client()?, removed.iter().copied().map(MemberId).collect());
    call.await.map_err(|error| context.explain(&error))?;
    let ids: Vec<String> = removed.iter().map(ToString::to_string).collect();
    context.output.one(&format!("removed for good: {}", ids.join(", ")), &ShrunkRow { removed })?;
    if let Ok(survey) = Survey::of(context).await {
        survey.note_tolerance(context);
    }
    Ok(())
}

async fn transfer(context: &Context, target: Option<MemberId>) -> Result<()> {
    let call = context.client()?.transfer_leader(target);
    let answer = call.await.map_err(|error| context.explain(&error))?;
    let row = TransferRow { leader_id: answer.value.get(), term: answer.header.term.get() };
    context.output.one(&format!("coordinator {} leads", row.leader_id), &row)
}
