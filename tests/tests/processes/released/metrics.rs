//! Metrics: dashboards and alerts that read the released names and labels go on.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use anyhow::Result;
use quorate_tests::calls;

use crate::released::{
    Release,
    exceptions::{Broken, check},
    store,
};

/// Each metric's type and labels, of a coordinator on the stored data.
pub(crate) const LIST: &str = "metrics.txt";
/// The same of a worker that runs the stored job.
pub(crate) const WORKER_LIST: &str = "worker-metrics.txt";

#[tokio::test]
#[ignore = "slow"]
async fn metrics_stay() -> Result<()> {
    for release in Release::ALL {
        let member = store::open(release)?;
        compare(release, LIST, member.metrics()).await?;
    }
    Ok(())
}

/// Fails unless `address` serves every metric of a list.
pub(crate) async fn compare(release: Release, list: &str, address: SocketAddr) -> Result<()> {
    let today = today(address).await?;
    let broken = release.items(list)?.into_iter().filter_map(|(name, was)| {
        let item = format!("metric {name}");
        let Some(now) = today.get(&name) else { return Some(Broken::new(item, "it is gone")) };
        let words: BTreeSet<&str> = now.split(' ').collect();
        let kept = was.split(' ').all(|word| words.contains(word));
        (!kept).then(|| Broken::new(item, format!("{was} became {now}")))
    });
    check(
        release,
        "metrics",
        "give the old name and labels back; a better name is one more metric.",
        broken.collect(),
    );
    Ok(())
}

/// By name: the type, then the labels in order.
pub(crate) async fn today(address: SocketAddr) -> Result<BTreeMap<String, String>> {
    let page = calls::metrics_page(address).await?;
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    let (mut family, mut labels) = (String::new(), BTreeSet::new());
    for line in page.lines().chain(["# TYPE  "]) {
        if let Some((name, kind)) = line.strip_prefix("# TYPE ").and_then(|l| l.split_once(' ')) {
            let all = std::mem::take(&mut labels).into_iter();
            if let Some(shape) = found.get_mut(&family) {
                all.for_each(|label: String| *shape += &format!(" {label}"));
            }
            found.insert(name.to_owned(), kind.to_owned());
            name.clone_into(&mut family);
        } else if let Some((_, rest)) = line.split_once('{').filter(|_| !line.starts_with('#')) {
            let names = rest.split("=\"").filter_map(|part| part.rsplit(['"', ',', '{']).next());
            labels.extend(names.filter(|name| !name.contains('}')).map(str::to_owned));
        }
    }
    found.remove("");
    Ok(found)
}
