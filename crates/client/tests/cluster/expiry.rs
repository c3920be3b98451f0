//! Entries with a time to live, in puts, transactions and fenced writes.

use std::time::Duration;

use quorate_client::{Client, ClientConfig, Reason, entries};
use quorate_core::{RestoreEpoch, Revision, SessionId};
use tokio::time::{sleep, timeout};

use crate::start_cluster;

const HOUR: Duration = Duration::from_secs(3_600);
const WITHIN: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn only_the_puts_with_a_ttl_expire() {
    let cluster = start_cluster().await;
    let direct = cluster.client().unwrap();
    let mut config = ClientConfig::new(direct.endpoints().iter().map(ToString::to_string));
    (config.timeout, config.exactly_once_ttl) = (WITHIN, Duration::from_secs(60));
    let client = Client::new(config).unwrap();
    let first = async {
        while let Err(error) = client.put("long", "1").ttl(HOUR).await {
            assert_eq!(error.reason(), Some(Reason::LevelTooLow));
        }
    };
    timeout(WITHIN, first).await.unwrap();
    assert!(client.put("long", "2").returning_previous().ttl(HOUR).await.unwrap().value.is_some());

    let unused = client.transaction().when_absent("long").put("unused", "1").ttl(HOUR);
    let brief = (0..600).fold(unused.or_else().put("plain", "1"), |all, number| {
        all.put(format!("brief/{number}"), "1").ttl(Duration::ZERO)
    });
    brief.commit().await.unwrap();
    let expired = async {
        while client.count(entries("")).await.unwrap().value != 2 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(WITHIN, expired).await.unwrap();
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
    cluster.shutdown().await;
}
