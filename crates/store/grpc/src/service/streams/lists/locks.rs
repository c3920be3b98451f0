//! The list of the holders and waiters of locks and elections.
//!
//! Whoever may read all keys of a lock sees who contends for it, as with the holders of a pool's grants.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{
    Epoch, KeyRange, Kind, Need, State,
    internal::{Contender, Recipe, contenders, partial},
};
use quorate_proto::{ConvertError, v1};

use super::{Header, List, Outcome, pager::Pager, workers::session};

impl List for v1::ListLocksRequest {
    type Response = v1::ListLocksResponse;

    fn need(&self) -> Result<Need, ConvertError> {
        self.range().map(Need::read).map(partial)
    }

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::Prefix(Kind::Entry, self.prefix.clone()))
    }

    fn scans(&self) -> bool {
        true
    }

    fn also_visits(&self) -> Option<KeyRange> {
        self.prefix.is_empty().then(|| KeyRange::all(Kind::Session))
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let mut sorted = BTreeMap::new();
        for contender in contenders(state, &self.prefix) {
            let keys = KeyRange::Prefix(Kind::Entry, contender.queue.clone());
            if pager.visible.covers(&[Need::read(keys)]) {
                sorted.insert(sort_key(&contender), contender);
            }
        }

        let contenders = pager.section(|start| {
            let rest = sorted.range(start..);
            rest.map(|(key, contender)| (key.clone(), Some(message(state, contender))))
        });
        Ok(v1::ListLocksResponse { header, contenders })
    }
}

/// Sorts by lock, and then by arrival. One transaction can create several keys, so the key breaks ties.
fn sort_key(contender: &Contender) -> Bytes {
    let arrival = contender.created.get().to_be_bytes();
    [&contender.queue[..], &arrival, &contender.key[contender.queue.len()..]].concat().into()
}

fn message(state: &State, contender: &Contender) -> v1::Contender {
    let Contender { queue, recipe, key, created, position, .. } = contender;
    let token = match recipe {
        Recipe::Quorate => Epoch { restore: contender.session.restore, revision: *created }.token(),
        Recipe::Etcd => created.get().cast_signed(),
    };
    v1::Contender {
        lock: queue.slice(..queue.len() - 1),
        position: *position as u64,
        key: key.clone(),
        token,
        queued_ms: state.history().get(*created).map(|event| event.time_ms),
        etcd: *recipe == Recipe::Etcd,
        session: session(state, contender.session),
    }
}
