//! Entries with a time to live, in puts, transactions and fenced writes.

use std::time::Duration;

use quorate_client::{Reason, entries};
use quorate_core::{RestoreEpoch, Revision, SessionId};
use quorate_testkit::{
    SimCluster,
    internal::{simulated, until},
};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test(crate = "simulated")]
async fn only_the_puts_with_a_ttl_expire() {
    let cluster = SimCluster::serving(3).await;
    let client = cluster.client();
    client.put("long", "1").ttl(HOUR).await.unwrap();
    assert!(client.put("long", "2").returning_previous().ttl(HOUR).await.unwrap().value.is_some());

    let unused = client.transaction().when_absent("long").put("unused", "1").ttl(HOUR);
    let brief = (0..600).fold(unused.or_else().put("plain", "1"), |all, number| {
        all.put(format!("brief/{number}"), "1").ttl(Duration::ZERO)
    });
    brief.commit().await.unwrap();
    until("two keys remain", async || client.count(entries("")).await.unwrap().value == 2).await;
    assert!(client.expires_at("long").await.unwrap().value.is_some());
    assert_eq!(client.expires_at("plain").await.unwrap().value, None);

    let ended = SessionId { restore: RestoreEpoch(9), revision: Revision(9) };
    for (refused, reason) in [
        (client.transaction().guard_session(ended).put("a", "1").ttl(HOUR), Reason::SessionExpired),
        (client.transaction().ttl(HOUR).put("a", "1"), Reason::InvalidField),
        (client.transaction().get("a").ttl(HOUR), Reason::InvalidField),
        (client.transaction().put("a", "1").ttl(Duration::MAX), Reason::InvalidField),
    ] {
        assert_eq!(refused.commit().await.unwrap_err().reason(), Some(reason));
    }
}
