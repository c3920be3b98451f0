//! The lists for browsing keys: one folder, and the history of one key.

use std::iter;

use bytes::Bytes;
use quorate_core::{
    Change, Event, Key, KeyRange, Kind, Record, Revision, State,
    internal::{changes_of, gaps::oldest_in},
};
use quorate_proto::{ConvertError, convert::record::record, v1};

use super::{
    Header, List, Outcome,
    pager::{Pager, from_key},
};

/// The keys of a folder are counted only this far, so that a large one costs no more than a small one.
const COUNTED_MAX: u32 = 100;
const CHANGES_DEFAULT: u32 = 100;

impl List for v1::ListFolderRequest {
    type Response = v1::ListFolderResponse;

    fn range(&self) -> Result<KeyRange, ConvertError> {
        Ok(KeyRange::Prefix(Kind::Entry, self.prefix.clone()))
    }

    fn scans(&self) -> bool {
        true
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let range = self.range()?;
        let items = pager.section(|start| {
            let item_from = |start| first_item(state, &from_key(&range, start), &self.prefix);
            let items = iter::successors(item_from(start), move |item| item_from(after(item)));
            items.map(|item| (item.key.clone(), Some(item)))
        });
        Ok(v1::ListFolderResponse { header, items, more: pager.next.is_some() })
    }
}

/// Returns the entry or folder of the first key in `rest`, if that is below `prefix`.
fn first_item(state: &State, rest: &KeyRange, prefix: &[u8]) -> Option<v1::FolderItem> {
    let mut records = state.range(rest);
    let (key, found) = records.next()?;
    let name = key.bytes.strip_prefix(prefix)?;
    let Some(slash) = name.iter().position(|byte| *byte == b'/') else {
        let record = Some(record(key, found));
        return Some(v1::FolderItem { key: key.bytes.clone(), record, keys: 1 });
    };

    let folder = key.bytes.slice(..=prefix.len() + slash);
    let others = records.take_while(|(other, _)| other.bytes.starts_with(&folder));
    let keys = others.zip(2..=COUNTED_MAX).last().map_or(1, |(_, count)| count);
    Some(v1::FolderItem { key: folder, record: None, keys })
}

/// Returns the first possible key after an entry, or after all keys of a folder.
fn after(item: &v1::FolderItem) -> Bytes {
    match item.record {
        Some(_) => [&item.key[..], &[0]].concat().into(),
        None => [&item.key[..item.key.len() - 1], &[b'/' + 1]].concat().into(),
    }
}

impl List for v1::KeyHistoryRequest {
    type Response = v1::KeyHistoryResponse;

    fn range(&self) -> Result<KeyRange, ConvertError> {
        if self.key.is_empty() {
            return Err(ConvertError::new("key", "required"));
        }
        Ok(KeyRange::Single(Key::entry(self.key.clone())))
    }

    fn limit(&self) -> Option<u32> {
        Some(if self.limit == 0 { CHANGES_DEFAULT } else { self.limit })
    }

    fn is_indexed(&self) -> bool {
        true
    }

    fn read(&self, state: &State, header: Header, pager: &mut Pager) -> Outcome<Self> {
        let key = Key::entry(self.key.clone());
        let before = if self.before_revision == 0 { u64::MAX } else { self.before_revision };
        let found = changes_of(state, &key, Revision(before));

        // The caller continues by revision, so the items need no cursor.
        let items = found.map(|(event, change)| (Bytes::new(), Some(key_change(event, change))));
        let changes = pager.section(|_| items);
        let oldest = oldest_in(state, [self.range()?]).get();
        Ok(v1::KeyHistoryResponse { header, changes, more: pager.next.is_some(), oldest })
    }
}

fn key_change(event: &Event, change: &Change) -> v1::KeyChange {
    let shown = change.current.as_ref().or(change.previous.as_ref());
    let value = match shown.map(|found| &found.value) {
        Some(Record::Entry(entry)) => entry.value.clone(),
        _ => Bytes::new(),
    };
    v1::KeyChange {
        revision: event.revision.get(),
        time_ms: event.time_ms,
        account: event.origin.account().unwrap_or_default().to_owned(),
        label: event.origin.own_label().to_owned(),
        reason: event.origin.reason.to_string(),
        created: change.previous.is_none(),
        deleted: change.current.is_none(),
        value,
    }
}
