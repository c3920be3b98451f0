//! Hides the keys that networks and shard sets keep for themselves from the tables of `watch` and `history`.

use quorate_client::WatchEvent;
use quorate_core::{Key, Kind, internal::NETWORKS};

use super::Context;
use crate::output::note;

/// A filter of events that says once that it hides something.
#[derive(Debug)]
pub(super) struct InternalKeys {
    is_hiding: bool,
    has_noted: bool,
}

impl InternalKeys {
    /// Creates the filter of a command. It hides nothing from JSON, with the flag `--internal`, or if `prefix` names such keys.
    pub(super) fn new(context: &Context, has_flag: bool, prefix: &str) -> Self {
        let is_asked_for = has_flag || prefix.starts_with(NETWORKS);
        Self { is_hiding: !is_asked_for && !context.output.is_json(), has_noted: false }
    }

    /// Removes the internal keys from an event. Returns false if that leaves nothing to show.
    pub(super) fn hide(&mut self, event: &mut WatchEvent) -> bool {
        let (before, after) = match event {
            _ if !self.is_hiding => return true,
            WatchEvent::Changes { changes, .. } => {
                let before = changes.len();
                changes.retain(|change| !is_internal(&change.key));
                (before, changes.len())
            }
            WatchEvent::Snapshot { records, .. } => {
                let before = records.len();
                records.retain(|(key, _)| !is_internal(key));
                (before, records.len())
            }
            _ => return true,
        };

        if after < before && !self.has_noted {
            self.has_noted = true;
            note(&format!(
                "note: internal keys below {NETWORKS} are hidden; --internal shows them"
            ));
        }
        after > 0
    }
}

fn is_internal(key: &Key) -> bool {
    key.kind == Kind::Entry && key.bytes.starts_with(NETWORKS.as_bytes())
}
