//! Prevents the promotion of spare learners whose small memory would lower the store's default
//! quota.

use futures::future::join_all;
use quorate_core::internal::{reported_memory, store_quota};
use quorate_proto::v1;
use quorate_storage::View;

use super::policy::{Action, Observed, Policy};
use crate::transport::seed::SeedClient;

/// Returns the policy's next action, excluding such spares as successors. Seeds and new members are
/// exempt, since they were meant to vote.
pub(crate) async fn next_action(
    policy: Policy,
    mut members: Vec<Observed>,
    view: &View,
    (client, cluster_name): (&SeedClient, &str),
) -> Option<Action> {
    let action = policy.next(&members);
    let smallest =
        store_quota(&view.state).derived_from.and_then(|id| reported_memory(&view.state, id));
    let (Some(Action::Demote { successor: Some(_), .. }), Some(smallest)) = (&action, smallest)
    else {
        return action;
    };
    let mut request = v1::ProbeRequest::default();
    cluster_name.clone_into(&mut request.cluster_name);
    let is_spare =
        |it: &&mut Observed| !it.is_meant_to_vote() && !it.is_voter && it.liveness.is_caught_up;
    let checks = members.iter_mut().filter(is_spare).map(|spare| async {
        let address = &view.membership.get_node(&spare.id.get())?.peer;
        let bytes = client.probe(address, &request).await.ok()?.memory_bytes;
        spare.liveness.is_caught_up = bytes == 0 || bytes >= smallest - smallest / 8;
        Some(())
    });
    join_all(checks).await;
    policy.next(&members)
}
