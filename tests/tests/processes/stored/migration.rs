//! The revisions that an upgrade adds to stored data: one that creates the links of its connections at feature level 10, and
//! one for each shard set that is converted at level 13.

use anyhow::Result;
use serde_json::Value;

use crate::stored::{conversion, member::Member};

/// The most that a link counts against a quota.
const LINK_BYTES_MAX: u64 = 1 << 10;

/// What those revisions have added.
pub(crate) struct Migration {
    /// The last revision of the release.
    released: u64,
    links: u64,
    pub(crate) has_conversion: bool,
}

fn is_link(change: &Value) -> bool {
    change["kind"] == "link"
}

impl Migration {
    /// Waits for the upgrade. Returns `None` if it has added nothing.
    pub(crate) fn of(member: &Member) -> Result<Option<Self>> {
        member.wait_newest_level()?;
        conversion::wait_for_idle_sets(member)?;

        let mut migration = Self { released: 0, links: 0, has_conversion: false };
        for event in member.succeed("history")?.json()?.iter().rev() {
            let Some((changes, revision)) =
                event["changes"].as_array().zip(event["revision"].as_u64())
            else {
                break;
            };
            if event["label"] == "converter" {
                migration.has_conversion = true;
            } else if changes.iter().all(is_link) {
                migration.links += changes.len() as u64;
            } else {
                break;
            }
            migration.released = revision - 1;
            // The links come first.
            if migration.links > 0 {
                break;
            }
        }
        Ok((migration.released > 0).then_some(migration))
    }

    /// Takes it out of the objects that a command prints today.
    pub(crate) fn undo(&self, today: &mut Vec<Value>, released: &[Value]) {
        let is_added = |it: &Value| it["revision"].as_u64() > Some(self.released);
        today.retain(|it| !is_added(it) || it["type"] != "changes");
        for (is, was) in today.iter_mut().zip(released) {
            if is_added(is) {
                is["revision"] = self.released.into();
                if let Some(records) = is["records"].as_u64() {
                    is["records"] = (records - self.links).into();
                }
                if let Some(changes) = is["changes"].as_array_mut() {
                    changes.retain(|it| !is_link(it));
                }
            }
            // The gateway of etcd's API sends numbers as text.
            if let Some(revision) = is.pointer_mut("/header/revision")
                && revision.as_str().and_then(|it| it.parse().ok()) > Some(self.released)
            {
                *revision = self.released.to_string().into();
            }
            for field in ["/used_bytes", "/store_used_bytes", "/class_bytes/data"] {
                let Some((is, was)) = is.pointer_mut(field).zip(was.pointer(field)) else {
                    continue;
                };
                let Some((now, then)) = is.as_u64().zip(was.as_u64()) else { continue };
                // A record takes less space than a network.
                if now <= then + self.links * LINK_BYTES_MAX && (now >= then || self.has_conversion)
                {
                    *is = was.clone();
                }
            }
        }
    }
}
