//! Key-value operations: reads of all record kinds, and writes of entries and settings.

use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use quorate_core::{Key, KeyRange, KeyedRecord, Kind, Name, Record, SessionId, State, Versioned};
use quorate_proto::{
    ConvertError,
    convert::{
        Within as _, each,
        record::{keyed_record, keyed_records, keyed_revisions},
    },
    rpc::store,
    v1,
};

use crate::{
    call::{
        Call, Carried, Operation, Response,
        direct::{self, DirectRead},
        pages::{self, Continued},
    },
    client::Client,
    error::Error,
    keys::value::IntoValue,
};

/// A record with its revisions, as returned by a read.
pub type FoundRecord = Arc<Versioned<Record>>;

/// A value that identifies a record: a [`Key`], or an entry's key as bytes or text.
pub trait IntoKey {
    /// Converts the value into a key.
    fn into_key(self) -> Key;
}

impl IntoKey for Key {
    fn into_key(self) -> Key {
        self
    }
}

impl IntoKey for &Key {
    fn into_key(self) -> Key {
        self.clone()
    }
}

macro_rules! entry_key {
    ($($type:ty),*) => {
        $(impl IntoKey for $type {
            fn into_key(self) -> Key {
                Key::entry(Bytes::from(self))
            }
        })*
    };
}
entry_key!(Bytes, Vec<u8>, String);

impl IntoKey for &str {
    fn into_key(self) -> Key {
        Key::entry(Bytes::copy_from_slice(self.as_bytes()))
    }
}

impl IntoKey for &String {
    fn into_key(self) -> Key {
        self.as_str().into_key()
    }
}

impl IntoKey for &[u8] {
    fn into_key(self) -> Key {
        Key::entry(Bytes::copy_from_slice(self))
    }
}

/// A value that identifies a range of records: a [`KeyRange`], or any single key.
pub trait IntoRange {
    /// Converts the value into a key range.
    fn into_range(self) -> KeyRange;
}

impl IntoRange for KeyRange {
    fn into_range(self) -> KeyRange {
        self
    }
}

impl<K: IntoKey> IntoRange for K {
    fn into_range(self) -> KeyRange {
        KeyRange::Single(self.into_key())
    }
}

impl Client {
    /// Writes an entry (or, with a setting's [`Key`], a setting). Returns the previous record, if [requested](Call::returning_previous).
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let written = client.put("color", "blue").returning_previous().await?;
    /// println!("revision {}, before: {:?}", written.revision(), written.value);
    /// # Ok(())
    /// # }
    /// ```
    pub fn put(
        &self,
        key: impl IntoKey,
        value: impl IntoValue,
    ) -> Call<store::Put, Option<FoundRecord>> {
        let key = Some(key.into_key().into());
        let request = v1::PutRequest { key, value: value.into_value(), ..Default::default() };
        Call::write(self, store::Put(request)).pipelined().decode(previous_record)
    }

    /// Reads one record of any kind. Returns `None` if it does not exist.
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use quorate_core::Record;
    ///
    /// if let Some(found) = client.get("color").local().await?.value {
    ///     let Record::Entry(entry) = &found.value else { unreachable!("an entry's key") };
    ///     println!("{:?}, written at revision {}", entry.value, found.modified);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn get(&self, key: impl IntoKey) -> Call<Range, Option<FoundRecord>> {
        Call::read(self, Range::new(key, Content::Records))
            .pipelined()
            .decode(first_record)
            .with_runner(direct::run)
    }

    /// Reads one page of records of one kind, in key order.
    pub fn range(&self, range: impl IntoRange) -> Call<Range, Page> {
        Call::read(self, Range::new(range, Content::Records))
            .decode_with(page)
            .with_runner(direct::run)
    }

    /// Reads one page of keys and revisions, without values.
    pub fn keys(&self, range: impl IntoRange) -> Call<Range, KeyPage> {
        Call::read(self, Range::new(range, Content::Keys))
            .decode_with(key_page)
            .with_runner(direct::run)
    }

    /// Counts records.
    pub fn count(&self, range: impl IntoRange) -> Call<Range, u64> {
        Call::read(self, Range::new(range, Content::Count))
            .decode(|response| Ok(response.count))
            .with_runner(direct::run)
    }

    /// Deletes entries, or resets settings to their defaults. A range spares the keys of held locks and of existing networks.
    pub fn delete(&self, range: impl IntoRange) -> Call<store::Delete, DeletedRecords> {
        let selector = Some(range.into_range().into());
        let request = v1::DeleteRequest { selector, return_previous: false, context: None };
        Call::write(self, store::Delete(request)).pipelined().decode(|response| {
            let previous = keyed_records(response.previous, "previous")?;
            Ok(DeletedRecords { deleted: response.deleted, previous })
        })
    }

    /// Sets a setting.
    pub fn put_setting(
        &self,
        name: &Name,
        value: impl Into<String>,
    ) -> Call<store::Put, Option<FoundRecord>> {
        self.put(Key::setting(name), value.into())
    }

    /// Sets a setting back to its default.
    pub fn reset_setting(&self, name: &Name) -> Call<store::Delete, DeletedRecords> {
        self.delete(Key::setting(name))
    }

    /// Lists the settings that are not at their defaults, sorted by name.
    pub fn settings(&self) -> Call<Range, Page> {
        self.range(KeyRange::all(Kind::Setting))
    }
}

impl Call<store::Put, Option<FoundRecord>> {
    /// Requests the previous record, if there was one.
    pub fn returning_previous(mut self) -> Self {
        self.operation.0.return_previous = true;
        self
    }

    /// Binds the entry to a session: it is deleted at the revision at which the session ends.
    pub fn bound_to(mut self, session: impl Into<SessionId>) -> Self {
        self.operation.0.session = Some(session.into().into());
        self
    }
}

pub(super) fn previous_record(
    response: v1::PutResponse,
) -> Result<Option<FoundRecord>, ConvertError> {
    let previous = response.previous.map(keyed_record).transpose().within("previous")?;
    Ok(previous.map(|(_, record)| record))
}

/// A read of one record or of a range.
#[derive(Debug, Clone)]
pub struct Range {
    range: KeyRange,
    content: Content,
    limit: u32,
    /// The count to report. If set, the coordinator skips counting.
    count: Option<u64>,
}

/// What a read returns of the records in its range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Content {
    Records,
    Keys,
    Count,
}

impl Range {
    /// Counts an empty range, as a probe whose only result is the response header.
    pub(crate) fn nothing() -> Self {
        let end = Bytes::from_static(b"\0");
        Self::new(KeyRange::Bounds { kind: Kind::Entry, start: end.clone(), end }, Content::Count)
    }

    fn new(range: impl IntoRange, content: Content) -> Self {
        Self { range: range.into_range(), content, limit: 0, count: None }
    }
}

impl Operation for Range {
    type Rpc = store::Range;

    fn message(&self, carried: Carried) -> v1::RangeRequest {
        v1::RangeRequest {
            selector: Some(self.range.clone().into()),
            read: Some(carried.read.into()),
            limit: self.limit,
            keys_only: self.content == Content::Keys,
            count_only: self.content == Content::Count,
            without_count: self.count.is_some(),
        }
    }
}

fn first_record(response: v1::RangeResponse) -> Result<Option<FoundRecord>, ConvertError> {
    let records = keyed_records(response.records, "records")?;
    Ok(records.into_iter().next().map(|(_, record)| record))
}

impl DirectRead<Range> for Option<FoundRecord> {
    fn read_state(read: &Range, state: &State) -> Option<Self> {
        let KeyRange::Single(key) = &read.range else { return None };
        direct::entry(state, key)
    }
}

impl DirectRead<Range> for u64 {
    fn read_state(read: &Range, state: &State) -> Option<Self> {
        direct::entries(state, &read.range, 0).map(|records| records.len() as u64)
    }
}

/// One page of the records in a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The records, in key order.
    pub records: Vec<KeyedRecord>,
    /// Whether more records follow this page.
    pub more: bool,
    /// The number of records in the range, regardless of the limit. 0 after
    /// [`Call::without_count`].
    pub count: u64,
}

fn page(read: &Range, response: v1::RangeResponse) -> Result<Page, ConvertError> {
    let records = keyed_records(response.records, "records")?;
    Ok(Page { records, more: response.more, count: read.count.unwrap_or(response.count) })
}

impl DirectRead<Range> for Page {
    fn read_state(read: &Range, state: &State) -> Option<Self> {
        let records = direct::entries(state, &read.range, read.limit)?;
        let count = read.count.unwrap_or(records.len() as u64);
        Some(Self { records, more: false, count })
    }
}

impl Continued<Range> for Page {
    type Item = KeyedRecord;

    fn items(self) -> (Vec<Self::Item>, bool) {
        (self.records, self.more)
    }

    fn range(read: &Range) -> KeyRange {
        read.range.clone()
    }

    fn item(_: &Range, record: KeyedRecord) -> Option<Self::Item> {
        Some(record)
    }

    fn continue_after(read: &mut Range, last: &Self::Item) {
        read.range = rest(&read.range, &last.0);
    }
}

impl Call<Range, Page> {
    /// Limits the number of records. 0 means the cluster's limit (setting `range_records_max`).
    pub fn limit(mut self, records: u32) -> Self {
        self.operation.limit = records;
        self
    }

    /// Omits [`Page::count`], which is cheap unless the caller's roles hide a part of the range. The
    /// coordinator then visits every record to count.
    pub fn without_count(mut self) -> Self {
        self.operation.count = Some(0);
        self
    }

    /// Reads all records in the range, or the first [`Self::limit`], in pages at one revision. The
    /// timeout applies to each page.
    ///
    /// If the revision keeps expiring, or the coordinator is too old for such pages, the records
    /// come from the snapshot of a watch.
    ///
    /// # Errors
    /// Fails if a page cannot be read, and with reason `COMPACTED` if no snapshot can be finished
    /// either.
    pub async fn all(self) -> Result<Response<Vec<KeyedRecord>>, Error> {
        if let Some(Response { header, value }) = direct::try_read(&self).await {
            return Ok(Response { header, value: value.records });
        }
        let limit = self.operation.limit;
        pages::all(self.without_count(), limit).await
    }

    /// Streams all records in the range, page by page. [`Self::limit`] sets the page size.
    ///
    /// The pages are not a consistent snapshot. Each is read at or after the revision of the
    /// previous page, so a record that changes in between appears as of its own page's read. To
    /// read everything at one revision, use [`Self::all`].
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// use futures::TryStreamExt as _;
    /// use quorate_core::{KeyRange, Kind};
    ///
    /// let users = KeyRange::Prefix(Kind::Entry, "user/".into());
    /// let mut pages = std::pin::pin!(client.range(users).limit(100).pages());
    /// while let Some(page) = pages.try_next().await? {
    ///     println!("{} records at revision {}", page.value.records.len(), page.revision());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn pages(self) -> impl Stream<Item = Result<Response<Page>, Error>> + Send {
        futures::stream::try_unfold(Some(self), |call| async {
            let Some(call) = call else { return Ok(None) };
            let page = call.clone().await?;
            let next = call.after(&page).filter(|_| page.value.more);
            Ok(Some((page, next)))
        })
    }

    /// Returns the call for the page after `page`. The remaining count is derived from that of
    /// `page`.
    fn after(mut self, page: &Response<Page>) -> Option<Self> {
        let Page { records, count, .. } = &page.value;
        let (last, _) = records.last()?;
        self.operation.range = rest(&self.operation.range, last);
        self.operation.count = Some(count.saturating_sub(records.len() as u64));
        Some(self.at_least(page.revision()))
    }
}

/// Returns the part of `range` after `last`.
fn rest(range: &KeyRange, last: &Key) -> KeyRange {
    let kind = range.kind();
    let start = Bytes::from([&last.bytes[..], &[0]].concat());
    let end = match range {
        KeyRange::Single(_) => start.clone(),
        KeyRange::Prefix(_, prefix) => prefix_end(prefix),
        KeyRange::Bounds { end, .. } => end.clone(),
    };
    KeyRange::Bounds { kind, start, end }
}

/// Returns the first key after all keys with `prefix`, or empty bytes if there is none.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    let kept = prefix.iter().rposition(|byte| *byte != u8::MAX).map_or(0, |at| at + 1);
    let mut end = prefix[..kept].to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

/// One page of the keys in a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyPage {
    /// The keys with the revisions of their records, in order.
    pub keys: Vec<(Key, Versioned<()>)>,
    /// Whether more keys follow this page.
    pub more: bool,
    /// The number of keys in the range, regardless of the limit. 0 after [`Call::without_count`].
    pub count: u64,
}

fn without_value((key, record): KeyedRecord) -> (Key, Versioned<()>) {
    let Versioned { created, modified, version, .. } = *record;
    (key, Versioned { created, modified, version, value: () })
}

fn key_page(read: &Range, response: v1::RangeResponse) -> Result<KeyPage, ConvertError> {
    let keys = each(response.records, "records", keyed_revisions)?;
    Ok(KeyPage { keys, more: response.more, count: read.count.unwrap_or(response.count) })
}

impl DirectRead<Range> for KeyPage {
    fn read_state(read: &Range, state: &State) -> Option<Self> {
        let Page { records, more, count } = Page::read_state(read, state)?;
        Some(Self { keys: records.into_iter().map(without_value).collect(), more, count })
    }
}

impl Continued<Range> for KeyPage {
    type Item = (Key, Versioned<()>);

    fn items(self) -> (Vec<Self::Item>, bool) {
        (self.keys, self.more)
    }

    fn range(read: &Range) -> KeyRange {
        read.range.clone()
    }

    fn item(_: &Range, record: KeyedRecord) -> Option<Self::Item> {
        Some(without_value(record))
    }

    fn continue_after(read: &mut Range, last: &Self::Item) {
        read.range = rest(&read.range, &last.0);
    }
}

impl Call<Range, KeyPage> {
    /// Reads all keys in the range, or the first [`Self::limit`], like `all` of [`Client::range`].
    ///
    /// # Errors
    /// Fails if a page cannot be read.
    pub async fn all(self) -> Result<Response<Vec<(Key, Versioned<()>)>>, Error> {
        if let Some(Response { header, value }) = direct::try_read(&self).await {
            return Ok(Response { header, value: value.keys });
        }
        let limit = self.operation.limit;
        pages::all(self.without_count(), limit).await
    }

    /// Limits the number of keys. 0 means the cluster's limit (setting `range_records_max`).
    pub fn limit(mut self, keys: u32) -> Self {
        self.operation.limit = keys;
        self
    }

    /// Omits [`KeyPage::count`], which is cheap unless the caller's roles hide a part of the range. The
    /// coordinator then visits every record to count.
    pub fn without_count(mut self) -> Self {
        self.operation.count = Some(0);
        self
    }
}

/// The result of a delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedRecords {
    /// The number of records deleted.
    pub deleted: u64,
    /// The deleted records, if requested.
    pub previous: Vec<KeyedRecord>,
}

impl Call<store::Delete, DeletedRecords> {
    /// Requests the deleted records.
    pub fn returning_previous(mut self) -> Self {
        self.operation.0.return_previous = true;
        self
    }
}
