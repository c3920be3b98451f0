//! What the upgrade to feature level 10 adds to stored data: one revision, which creates the links of its connections.

use anyhow::Result;
use serde_json::Value;

use crate::stored::member::Member;

/// The most that a link counts against a quota.
const LINK_BYTES_MAX: u64 = 1 << 10;

/// That revision, and the number of its links.
pub(crate) struct Migration {
    revision: u64,
    links: u64,
}

fn is_link(change: &Value) -> bool {
    change["kind"] == "link"
}

impl Migration {
    /// Waits for the upgrade. Returns `None` if it has added nothing.
    pub(crate) fn of(member: &Member) -> Result<Option<Self>> {
        member.wait_newest_level()?;
        let history = member.succeed("history")?.json()?;
        Ok(history.last().and_then(|event| {
            let changes = event["changes"].as_array().filter(|it| it.iter().all(is_link))?;
            Some(Self { revision: event["revision"].as_u64()?, links: changes.len() as u64 })
        }))
    }

    /// Takes it out of the objects that a command prints today.
    pub(crate) fn undo(&self, today: &mut Vec<Value>, released: &[Value]) {
        today.retain(|it| it["revision"] != self.revision || it["type"] != "changes");
        for (is, was) in today.iter_mut().zip(released) {
            if is["revision"] == self.revision {
                is["revision"] = (self.revision - 1).into();
                if let Some(records) = is["records"].as_u64() {
                    is["records"] = (records - self.links).into();
                }
                if let Some(changes) = is["changes"].as_array_mut() {
                    changes.retain(|it| !is_link(it));
                }
            }
            for field in ["used_bytes", "store_used_bytes"] {
                let added = is[field].as_u64().and_then(|it| it.checked_sub(was[field].as_u64()?));
                if added.is_some_and(|it| it <= self.links * LINK_BYTES_MAX) {
                    is[field] = was[field].clone();
                }
            }
        }
    }
}
