//! Finds the keys of a process or a network.
//!
//! A process owns `networks/NETWORK/AREA/PROCESS` and everything below it, in any area. The areas
//! are discovered from the store, so no area that a worker writes can be missed.

use std::{collections::BTreeMap, sync::atomic::Ordering};

use quorate_client::{Client, Error, IntoRange as _, dataflow::definition::options_key, entries};
use quorate_core::{KeyRange, Name, internal::network_key};

use crate::{
    commands::bulk::{Bulk, bounds, prefix_end},
    output::text,
    progress,
};

/// Areas that belong to sessions, to the definition, or to the command itself.
const RESERVED: [&str; 5] = ["deploy", "problems", "status", "suspend", "suspended"];
/// The areas that store a source's offset.
pub(super) const OFFSET: [&str; 4] = ["position", "sent", "source", "cursors"];

/// The non-empty key ranges of a network or of some of its processes.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) parts: Vec<Part>,
}

#[derive(Debug)]
pub(super) struct Part {
    pub(super) area: String,
    pub(super) range: KeyRange,
    pub(super) keys: u64,
}

impl Stored {
    /// Finds a network's keys, except the reserved areas and its options, which belong to its
    /// definition.
    pub(super) async fn of_network(client: &Client, network: &Name) -> Result<Self, Error> {
        let (prefix, mut stored) = (network_key(&network, ""), Self::default());
        let (mut start, end) = (prefix.clone().into(), prefix_end(prefix.as_bytes()));
        loop {
            let page = client.keys(bounds(start, end.clone())).without_count().limit(1).await?;
            let Some((key, _)) = page.value.keys.into_iter().next() else { return Ok(stored) };
            let rest = &key.bytes[prefix.len()..];
            let slash = rest.iter().position(|byte| *byte == b'/');
            let area = String::from_utf8_lossy(&rest[..slash.unwrap_or(rest.len())]).into_owned();
            let range = if let Some(slash) = slash {
                let folder = key.bytes.slice(..=prefix.len() + slash);
                start = prefix_end(&folder);
                entries(folder)
            } else {
                start = [&key.bytes[..], &[0]].concat().into();
                (&key).into_range()
            };
            if !RESERVED.contains(&area.as_str()) && key.bytes != options_key(network) {
                stored.add(client, &area, range).await?;
            }
        }
    }

    pub(super) async fn of_processes(
        client: &Client,
        network: &Name,
        processes: &[Name],
    ) -> Result<Self, Error> {
        let (all, mut stored) = (Self::of_network(client, network).await?, Self::default());
        for area in all.by_area().keys() {
            for process in processes {
                let key = network_key(&network, format_args!("{area}/{process}"));
                stored.add(client, area, entries(format!("{key}/"))).await?;
                stored.add(client, area, key.into_range()).await?;
            }
        }
        Ok(stored)
    }

    async fn add(&mut self, client: &Client, area: &str, range: KeyRange) -> Result<(), Error> {
        let keys = client.count(range.clone()).await?.value;
        self.parts.extend((keys > 0).then(|| Part { area: area.to_owned(), range, keys }));
        Ok(())
    }

    /// Removes the parts in these areas, and returns them.
    pub(super) fn take(&mut self, areas: &[&str]) -> Self {
        Self { parts: self.parts.extract_if(.., |it| areas.contains(&it.area.as_str())).collect() }
    }

    pub(super) fn keys(&self) -> u64 {
        self.parts.iter().map(|it| it.keys).sum()
    }

    pub(super) fn by_area(&self) -> BTreeMap<String, u64> {
        let mut areas = BTreeMap::new();
        self.parts.iter().for_each(|it| *areas.entry(it.area.clone()).or_default() += it.keys);
        areas
    }

    /// Formats the key counts, such as `3 keys (failed 1, state 2)`.
    pub(super) fn summary(&self) -> String {
        let area = |(area, keys): (String, u64)| format!("{} {keys}", text::cell(area.as_bytes()));
        let areas: Vec<_> = self.by_area().into_iter().map(area).collect();
        let keys = text::count(self.keys(), "key");
        if areas.is_empty() { keys } else { format!("{keys} ({})", areas.join(", ")) }
    }

    pub(super) async fn delete(&self, bulk: &Bulk) -> Result<(), Error> {
        let work = async {
            for part in &self.parts {
                bulk.delete(&part.range).await?;
            }
            Ok(())
        };
        bulk.done.store(0, Ordering::Relaxed);
        progress::while_running("keys deleted", &bulk.done, self.keys(), work).await
    }
}
