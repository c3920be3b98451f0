//! The deletion of a range of entries, which spares the keys that Quorate is using.
//!
//! For example, deleting every key must not give a held lock to the next waiter while its holder still runs. So a range
//! spares:
//!
//! - a place in the queue of a lock or election, which goes only by its own key or with its session;
//! - the keys of an existing network, unless the range lies within one area of it, such as `networks/words/state/`. That is
//!   how workers and the commands for state delete.

use std::sync::Arc;

use crate::{
    access::permission::is_within,
    base::{
        id::SessionId,
        key::{Key, KeyRange, Kind},
        level::WITH_SPARED_KEYS,
    },
    keys::reserved::{NETWORKS, network_of_key, session_of_place},
    registry::set::definition_key,
    store::{
        apply::draft::Draft,
        record::{Record, Versioned},
        rejection::Rejection,
        reply::KeyedRecord,
    },
};

/// Deletes the records of a range, and returns them as they were. `meter` is called before each, and can reject the command.
pub(super) fn run(
    draft: &mut Draft<'_>,
    range: &KeyRange,
    mut meter: impl FnMut(&Key, &Arc<Versioned<Record>>) -> Result<(), Rejection>,
) -> Result<Vec<KeyedRecord>, Rejection> {
    let spares = draft.state().level() >= WITH_SPARED_KEYS
        && range.kind() == Kind::Entry
        && !matches!(range, KeyRange::Single(_));

    let (mut found, mut next) = (Vec::new(), Some(range.clone()));
    while let Some(rest) = next.take() {
        for (key, record) in draft.range(&rest).take_while(|(key, _)| range.contains(key)) {
            if spares && let Some(start) = end_of_spared_network(draft, range, key) {
                let (start, end) = (start.into(), bytes::Bytes::new());
                next = Some(KeyRange::Bounds { kind: Kind::Entry, start, end });
                break;
            }
            if !(spares && is_place(key, record.value.session())) {
                meter(key, record)?;
                found.push((key.clone(), Arc::clone(record)));
            }
        }
    }

    draft.reserve(found.len());
    for (key, _) in &found {
        draft.delete(key);
        draft.deadlines.remove(key);
    }
    Ok(found)
}

fn is_place(key: &Key, bound_to: Option<SessionId>) -> bool {
    bound_to.is_some() && session_of_place(&key.bytes) == bound_to
}

/// Returns the first key after those of the network that `key` belongs to, if `range` must spare them.
fn end_of_spared_network(draft: &Draft<'_>, range: &KeyRange, key: &Key) -> Option<String> {
    let network = network_of_key(&key.bytes)?;
    draft.get(&definition_key(draft.state(), &network))?;
    let area = key.bytes.split_inclusive(|byte| *byte == b'/').take(3).map(<[u8]>::len).sum();
    let area = &key.bytes[..area];
    // `0` follows `/`.
    (!(area.ends_with(b"/") && is_within(range, area))).then(|| format!("{NETWORKS}{network}0"))
}
