//! Key-value operations: reads of all record kinds, and writes of entries and settings.

use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use quorate_core::{Key, KeyRange, KeyedRecord, Kind, Name, Record, SessionId, State, Versioned};
use quorate_proto::{
    ConvertError,
    convert::{
        Consistency,
        record::{keyed_record, keyed_records, keyed_revisions},
    },
    v1,
};

use crate::{
    call::{
        Call, Carried, Operation, Read, Response, Write,
        direct::{self, DirectRead},
        pages::{self, Continued},
        rpc,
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
    /// Writes an entry (or, with a setting's [`Key`], a setting). See [`Call<Put>`].
    ///
    /// ```no_run
    /// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
    /// let written = client.put("color", "blue").returning_previous().await?;
    /// println!("revision {}, before: {:?}", written.revision(), written.value);
    /// # Ok(())
    /// # }
    /// ```
    pub fn put(&self, key: impl IntoKey, value: impl IntoValue) -> Call<Put> {
        let (key, value) = (key.into_key(), value.into_value());
        Call::new(self, Put { key, value, return_previous: false, session: None })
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
    pub fn get(&self, key: impl IntoKey) -> Call<Get> {
        Call::new(self, Get { key: key.into_key() })
    }

    /// Reads one page of records of one kind, in key order. See [`Call<Range>`].
    pub fn range(&self, range: impl IntoRange) -> Call<Range> {
        Call::new(self, Range { range: range.into_range(), limit: 0, count: None })
    }

    /// Reads one page of keys and revisions, without values.
    pub fn keys(&self, range: impl IntoRange) -> Call<Keys> {
        Call::new(self, Keys { range: range.into_range(), limit: 0, count: None })
    }

    /// Counts records.
    pub fn count(&self, range: impl IntoRange) -> Call<Count> {
        Call::new(self, Count { range: range.into_range() })
    }

    /// Deletes entries, or resets settings to their defaults. A range spares the keys of held locks and of existing networks.
    pub fn delete(&self, range: impl IntoRange) -> Call<Delete> {
        Call::new(self, Delete { range: range.into_range(), return_previous: false })
    }

    /// Sets a setting.
    pub fn put_setting(&self, name: &Name, value: impl Into<String>) -> Call<Put> {
        self.put(Key::setting(name), value.into())
    }

    /// Sets a setting back to its default.
    pub fn reset_setting(&self, name: &Name) -> Call<Delete> {
        self.delete(Key::setting(name))
    }

    /// Lists the settings that are not at their defaults, sorted by name.
    pub fn settings(&self) -> Call<Range> {
        self.range(KeyRange::all(Kind::Setting))
    }
}

/// Writes one record. Returns the previous record, if requested.
#[derive(Debug, Clone)]
pub struct Put {
    key: Key,
    value: Bytes,
    return_previous: bool,
    session: Option<SessionId>,
}

impl Write for Put {}

impl Operation for Put {
    type Output = Option<FoundRecord>;
    rpc!(Write, with others, store_service_client::StoreServiceClient.put(PutRequest) -> PutResponse);

    fn request(&self, carried: Carried) -> v1::PutRequest {
        let Self { key, value, return_previous, session } = self.clone();
        let (key, session) = (Some(key.into()), session.map(Into::into));
        v1::PutRequest { key, value, return_previous, session, context: carried.context }
    }

    fn read(&self, answer: v1::PutResponse) -> Result<Self::Output, ConvertError> {
        let previous = answer.previous.map(keyed_record).transpose();
        Ok(previous.map_err(|error| error.within("previous"))?.map(|(_, record)| record))
    }
}

impl Call<Put> {
    /// Requests the previous record, if there was one.
    pub fn returning_previous(mut self) -> Self {
        self.operation.return_previous = true;
        self
    }

    /// Binds the entry to a session: it is deleted at the revision at which the session ends.
    pub fn bound_to(mut self, session: impl Into<SessionId>) -> Self {
        self.operation.session = Some(session.into());
        self
    }
}

/// Reads one record.
#[derive(Debug, Clone)]
pub struct Get {
    key: Key,
}

impl Read for Get {}

impl DirectRead for Get {
    fn read_state(&self, state: &State) -> Option<Self::Output> {
        direct::entry(state, &self.key)
    }
}

impl Operation for Get {
    type Output = Option<FoundRecord>;
    rpc!(Read, direct, with others, store_service_client::StoreServiceClient.range(RangeRequest) -> RangeResponse);

    fn request(&self, carried: Carried) -> v1::RangeRequest {
        range_request(&KeyRange::Single(self.key.clone()), carried.read)
    }

    fn read(&self, answer: v1::RangeResponse) -> Result<Self::Output, ConvertError> {
        let records = keyed_records(answer.records, "records")?;
        Ok(records.into_iter().next().map(|(_, record)| record))
    }
}

/// Reads records.
#[derive(Debug, Clone)]
pub struct Range {
    range: KeyRange,
    limit: u32,
    /// The count to report. If set, the coordinator skips counting.
    count: Option<u64>,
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

impl Read for Range {}

impl DirectRead for Range {
    fn read_state(&self, state: &State) -> Option<Self::Output> {
        let records = direct::entries(state, &self.range, self.limit)?;
        let count = self.count.unwrap_or(records.len() as u64);
        Some(Page { records, more: false, count })
    }
}

impl Operation for Range {
    type Output = Page;
    rpc!(Read, direct, store_service_client::StoreServiceClient.range(RangeRequest) -> RangeResponse);

    fn request(&self, carried: Carried) -> v1::RangeRequest {
        let (limit, without_count) = (self.limit, self.count.is_some());
        v1::RangeRequest { limit, without_count, ..range_request(&self.range, carried.read) }
    }

    fn read(&self, answer: v1::RangeResponse) -> Result<Page, ConvertError> {
        let records = keyed_records(answer.records, "records")?;
        Ok(Page { records, more: answer.more, count: self.count.unwrap_or(answer.count) })
    }
}

impl Continued for Range {
    type Item = KeyedRecord;

    fn items(page: Page) -> (Vec<Self::Item>, bool) {
        (page.records, page.more)
    }

    fn range(&self) -> KeyRange {
        self.range.clone()
    }

    fn item(&self, record: KeyedRecord) -> Option<Self::Item> {
        Some(record)
    }

    fn continue_after(&mut self, last: &Self::Item) {
        self.range = rest(&self.range, &last.0);
    }
}

impl Call<Range> {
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

/// Reads the keys and revisions of records.
#[derive(Debug, Clone)]
pub struct Keys {
    range: KeyRange,
    limit: u32,
    /// The count to report. If set, the coordinator skips counting.
    count: Option<u64>,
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

impl Read for Keys {}

impl DirectRead for Keys {
    fn read_state(&self, state: &State) -> Option<Self::Output> {
        let records = direct::entries(state, &self.range, self.limit)?;
        let count = self.count.unwrap_or(records.len() as u64);
        Some(KeyPage { keys: records.into_iter().map(without_value).collect(), more: false, count })
    }
}

fn without_value((key, record): KeyedRecord) -> (Key, Versioned<()>) {
    let Versioned { created, modified, version, .. } = *record;
    (key, Versioned { created, modified, version, value: () })
}

impl Operation for Keys {
    type Output = KeyPage;
    rpc!(Read, direct, store_service_client::StoreServiceClient.range(RangeRequest) -> RangeResponse);

    fn request(&self, carried: Carried) -> v1::RangeRequest {
        let (limit, without_count) = (self.limit, self.count.is_some());
        let request = range_request(&self.range, carried.read);
        v1::RangeRequest { limit, without_count, keys_only: true, ..request }
    }

    fn read(&self, answer: v1::RangeResponse) -> Result<KeyPage, ConvertError> {
        let keys = answer.records.into_iter().map(keyed_revisions).collect::<Result<_, _>>();
        let keys = keys.map_err(|error| error.within("records"))?;
        Ok(KeyPage { keys, more: answer.more, count: self.count.unwrap_or(answer.count) })
    }
}

impl Continued for Keys {
    type Item = (Key, Versioned<()>);

    fn items(page: KeyPage) -> (Vec<Self::Item>, bool) {
        (page.keys, page.more)
    }

    fn range(&self) -> KeyRange {
        self.range.clone()
    }

    fn item(&self, record: KeyedRecord) -> Option<Self::Item> {
        Some(without_value(record))
    }

    fn continue_after(&mut self, last: &Self::Item) {
        self.range = rest(&self.range, &last.0);
    }
}

impl Call<Keys> {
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

/// Counts records.
#[derive(Debug, Clone)]
pub struct Count {
    range: KeyRange,
}

impl Count {
    /// Counts an empty range, as a probe whose only result is the response header.
    pub(crate) fn nothing() -> Self {
        let end = Bytes::from_static(b"\0");
        Self { range: KeyRange::Bounds { kind: Kind::Entry, start: end.clone(), end } }
    }
}

impl Read for Count {}

impl DirectRead for Count {
    fn read_state(&self, state: &State) -> Option<Self::Output> {
        direct::entries(state, &self.range, 0).map(|records| records.len() as u64)
    }
}

impl Operation for Count {
    type Output = u64;
    rpc!(Read, direct, store_service_client::StoreServiceClient.range(RangeRequest) -> RangeResponse);

    fn request(&self, carried: Carried) -> v1::RangeRequest {
        v1::RangeRequest { count_only: true, ..range_request(&self.range, carried.read) }
    }

    fn read(&self, answer: v1::RangeResponse) -> Result<u64, ConvertError> {
        Ok(answer.count)
    }
}

fn range_request(range: &KeyRange, read: Consistency) -> v1::RangeRequest {
    v1::RangeRequest {
        selector: Some(range.clone().into()),
        read: Some(read.into()),
        ..v1::RangeRequest::default()
    }
}

/// Deletes records.
#[derive(Debug, Clone)]
pub struct Delete {
    range: KeyRange,
    return_previous: bool,
}

/// The result of a delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeletedRecords {
    /// The number of records deleted.
    pub deleted: u64,
    /// The deleted records, if requested.
    pub previous: Vec<KeyedRecord>,
}

impl Write for Delete {}

impl Operation for Delete {
    type Output = DeletedRecords;
    rpc!(Write, with others, store_service_client::StoreServiceClient.delete(DeleteRequest) -> DeleteResponse);

    fn request(&self, carried: Carried) -> v1::DeleteRequest {
        let Self { range, return_previous } = self.clone();
        let (selector, context) = (Some(range.into()), carried.context);
        v1::DeleteRequest { selector, return_previous, context }
    }

    fn read(&self, answer: v1::DeleteResponse) -> Result<DeletedRecords, ConvertError> {
        let previous = keyed_records(answer.previous, "previous")?;
        Ok(DeletedRecords { deleted: answer.deleted, previous })
    }
}

impl Call<Delete> {
    /// Requests the deleted records.
    pub fn returning_previous(mut self) -> Self {
        self.operation.return_previous = true;
        self
    }
}
