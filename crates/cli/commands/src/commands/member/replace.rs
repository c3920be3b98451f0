//! `member replace`: replaces a member with another machine. The old member is removed last.

use anyhow::Result;
use quorate_core::MemberId;

use super::{ChangedRow, removal, wait::until_promoted};
use crate::{args::Replace, commands::Context, failure::Failure, output};

/// Adds the new member, promotes it once it has caught up, and removes the old one. Idempotent.
pub(super) async fn run(context: &Context, args: Replace) -> Result<()> {
    let (client, old) = (context.client()?, MemberId(args.old));
    let (peer, address) = (args.addresses.peer, args.addresses.client);
    let members = client.members().await.map_err(|error| context.explain(&error))?.value.members;
    let listed = |id: MemberId| members.iter().any(|member| member.id == id);
    // If the old member is gone but the new one is listed, an earlier run got that far.
    if !listed(old) && !members.iter().any(|member| member.peer_address == peer) {
        return Err(Failure::not_found(format!("there is no coordinator {old}")).into());
    }
    let added = client.add_member(args.new.map(MemberId), &peer, &address).await;
    let id = added.map_err(|error| context.explain(&error))?.value.id;
    if !listed(id) {
        let others = members.iter().filter(|member| member.id != old);
        let join: Vec<&str> = others.map(|member| member.peer_address.as_str()).collect();
        output::note(&format!(
            "coordinator {id} added; start it with node.id = {id} and cluster.join = {join:?}"
        ));
    }
    let member = until_promoted(context, &client, id).await?;
    output::note(&format!("coordinator {id} is a voter"));
    let removed = client.remove_member(old, removal(args.force)).await;
    removed.map_err(|error| context.explain(&error))?;
    let line = format!("coordinator {old} removed; coordinator {id} replaces it");
    context.output.one(&line, &ChangedRow::from(member))
}
