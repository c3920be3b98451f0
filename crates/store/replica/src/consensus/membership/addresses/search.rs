//! Probes addresses to find out which member responds there.

use std::{sync::Arc, time::Duration};

use quorate_core::{ClusterId, MemberId};
use quorate_proto::v1;
use quorate_storage::{MemberAddress, StoredMembership};

use super::Recorded;
use crate::{
    consensus::wire,
    transport::{Lane, Transport},
};
use quorate_platform::log;

/// A client that probes for the members of one cluster.
#[derive(Clone)]
pub(super) struct Search {
    /// A transport that dials exactly the given address, bypassing the directory.
    pub(super) transport: Arc<dyn Transport>,
    pub(super) me: MemberId,
    pub(super) cluster: ClusterId,
    /// Timeout of each probe.
    pub(super) call_timeout: Duration,
}

impl Search {
    /// Returns the id of the process that responds at `address` as member `id` of this cluster, if
    /// any.
    pub(super) async fn process(&self, id: MemberId, address: &str) -> Option<u64> {
        self.reach(id, address).await.ok()
    }

    /// Like `process`, but returns the cause of a failure.
    pub(super) async fn reach(&self, id: MemberId, address: &str) -> Result<u64, String> {
        self.ask(id, address, None).await
    }

    /// Returns the first of `addresses` at which member `id` responds.
    pub(super) async fn first(&self, id: MemberId, addresses: &[String]) -> Option<String> {
        let asked = addresses.iter().map(|address| self.process(id, address));
        let answers = futures::future::join_all(asked).await;
        let found = answers.iter().position(Option::is_some)?;
        addresses.get(found).cloned()
    }

    /// Announces this member's address to another member. Id 0 addresses whichever member is at
    /// `address`.
    pub(super) async fn announce(&self, id: MemberId, address: String, own: &MemberAddress) {
        let sender = v1::PeerMember {
            id: self.me.get(),
            peer_address: own.peer.clone(),
            client_address: own.client.clone(),
        };
        // Repeated until the recorded address is correct.
        drop(self.ask(id, &address, Some(sender)).await);
    }

    /// Sends the membership to another member.
    pub(super) async fn notify(&self, id: MemberId, address: String, logged: &StoredMembership) {
        let (from, to, cluster_id) = (self.me.get(), id.get(), self.cluster.get());
        let notice = v1::MembershipNotice {
            header: Some(v1::PeerHeader { cluster_id, from, to }),
            log_id: logged.log_id().map(wire::to_log_id),
            membership: Some(wire::to_membership(logged.membership())),
        };
        let peer = self.transport.peer(id, &address, Lane::Control);
        // Sent again while the member is silent.
        drop(tokio::time::timeout(self.call_timeout, peer.notify(notice)).await);
    }

    /// Whether a member responds at its announced address, and no second process runs with its data
    /// at the recorded one.
    pub(super) async fn has_moved(
        &self,
        id: MemberId,
        says: &MemberAddress,
        recorded: &MemberAddress,
    ) -> bool {
        let (there, before) =
            tokio::join!(self.process(id, &says.peer), self.process(id, &recorded.peer));
        let Some(there) = there else {
            log::warn!(member = %id, address = %says, "a member is unreachable at its advertised address");
            return false;
        };
        let twice = before.is_some_and(|before| before != there);
        if twice {
            log::error!(
                member = %id, one = says.peer, other = recorded.peer,
                "two processes run as the same member, with copies of its data: stop the one with the old copy"
            );
        }
        !twice
    }

    async fn ask(
        &self,
        id: MemberId,
        address: &str,
        sender: Option<v1::PeerMember>,
    ) -> Result<u64, String> {
        let peer = self.transport.peer(id, address, Lane::Control);
        let (from, to, cluster_id) = (self.me.get(), id.get(), self.cluster.get());
        let request = v1::IdentifyRequest { from, to, cluster_id, sender, with_vitals: false };
        let answer = tokio::time::timeout(self.call_timeout, peer.identify(request)).await;
        let answer = answer
            .map_err(|_| format!("no response within {:?}", self.call_timeout))?
            .map_err(|it| it.message)?;
        let is_expected = answer.member_id == to && answer.cluster_id == cluster_id;
        is_expected.then_some(answer.process).ok_or_else(|| "another coordinator responds".into())
    }
}

/// Returns the candidate addresses of an unreachable member, in order: announced, configured,
/// recorded, then every configured address that belongs to no member. Excludes `now`.
pub(super) fn places(
    id: MemberId,
    now: &str,
    announced: Option<String>,
    recorded: &Recorded,
    configured: &[(Option<MemberId>, String)],
) -> Vec<String> {
    let of =
        |wanted: bool| configured.iter().filter(move |(listed, _)| (*listed == Some(id)) == wanted);
    let of_nobody = of(false).filter(|(listed, address)| {
        listed.is_none_or(|listed| !recorded.contains_key(&listed))
            && recorded.values().all(|known| known.peer != *address)
    });
    let known = recorded.get(&id).map(|known| known.peer.clone());
    let configured = of(true).map(|(_, address)| address.clone());
    let all = announced.into_iter().chain(configured).chain(known);
    let mut places: Vec<String> = Vec::new();
    for place in all.chain(of_nobody.map(|(_, address)| address.clone())) {
        if place != now && !places.contains(&place) {
            places.push(place);
        }
    }
    places
}

/// Returns the recorded addresses of all other members, in case `id` has swapped addresses with
/// one.
pub(super) fn places_of_others(id: MemberId, recorded: &Recorded) -> impl Iterator<Item = String> {
    recorded.iter().filter(move |(other, _)| **other != id).map(|(_, it)| it.peer.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(peer: &str) -> MemberAddress {
        MemberAddress { peer: peer.into(), client: String::new() }
    }

    #[test]
    fn places_are_where_a_member_may_be_and_nobody_else_is() {
        let recorded = [(1, "a:1"), (2, "a:2"), (4, "a:3")];
        let recorded = recorded.map(|(id, peer)| (MemberId(id), at(peer))).into();
        let listed = |rows: &[(u64, &str)]| -> Vec<_> {
            let row =
                |(id, peer): &(u64, &str)| ((*id > 0).then_some(MemberId(*id)), (*peer).to_owned());
            rows.iter().map(row).collect()
        };
        let find = |id, now, claimed: Option<&str>, rows: &[(u64, &str)]| {
            places(MemberId(id), now, claimed.map(str::to_owned), &recorded, &listed(rows))
        };
        let same = [(1, "a:1"), (2, "a:2"), (3, "a:3")];
        assert_eq!(find(2, "a:2", None, &same), [""; 0], "nothing has changed");
        let moved = [(1, "b:1"), (2, "b:2"), (3, "b:3")];
        assert_eq!(find(2, "a:2", None, &moved), ["b:2", "b:3"]);
        assert_eq!(find(4, "a:3", None, &moved), ["b:3"], "it came back as another member");
        assert_eq!(find(2, "b:2", Some("c:2"), &moved), ["c:2", "a:2", "b:3"]);
        assert_eq!(find(2, "a:2", None, &[(1, "a:2"), (2, "a:1")]), ["a:1"], "they changed places");
        assert_eq!(find(2, "a:2", None, &[(0, "a:1"), (0, "d:9")]), ["d:9"]);
    }
}
