//! The unrelated clusters of the same name that this member has met through seeds. `seeds` reports them, and a health
//! check reads them.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use quorate_core::ClusterId;
use tokio::time::Instant;

use super::Store;

/// How long a cluster is reported after it was last seen. One that refuses to start is seen only for a moment.
const SIGHTING_AGE_MAX: Duration = Duration::from_secs(15 * 60);
/// Maximum number of remembered addresses.
const ADDRESSES_MAX: usize = 16;

/// The cluster that was last seen at each peer address, and when.
#[derive(Default)]
pub(crate) struct SeparateClusters(Mutex<BTreeMap<String, (ClusterId, Instant)>>);

impl SeparateClusters {
    /// Records what runs at an address. `None`: a coordinator of no unrelated cluster.
    pub(crate) fn record(&self, address: &str, cluster: Option<ClusterId>) {
        let mut seen = self.0.lock();
        seen.retain(|known, (_, at)| known != address && at.elapsed() < SIGHTING_AGE_MAX);
        if let Some(cluster) = cluster
            && seen.len() < ADDRESSES_MAX
        {
            seen.insert(address.to_owned(), (cluster, Instant::now()));
        }
    }
}

impl Store {
    /// Returns the unrelated clusters of the same name that were seen lately, each with a peer address.
    pub fn separate_clusters(&self) -> BTreeMap<ClusterId, String> {
        let seen = self.parts.separate.0.lock();
        let recent = seen.iter().filter(|(_, (_, at))| at.elapsed() < SIGHTING_AGE_MAX);
        recent.map(|(address, (cluster, _))| (*cluster, address.clone())).collect()
    }
}
