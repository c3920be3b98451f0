//! Typed access to values and ids, so that callers need not parse keys or match on record kinds.
//!
//! ```text
//! state.all::<Partition>()  -->  (PartitionId, &Partition), ...
//! key.id::<Partition>()     -->  Option<PartitionId>
//! ```

use bytes::Bytes;

use super::Kind;
use crate::{
    access::AccountName,
    base::{
        id::MemberId,
        key::{AllocationId, Key, KeyRange},
        name::Name,
    },
    cluster::alert::AlertId,
    store::{record::Record, state::State},
};

/// The value type of one record kind. As a type parameter, it selects that kind.
pub trait RecordValue: 'static {
    /// The id type of the kind's records.
    type Id: RecordId;
    /// The kind.
    const KIND: Kind;

    /// Returns the value in a record, or `None` if the record has another kind.
    fn of(record: &Record) -> Option<&Self>;
}

/// An id that identifies a record within its kind, and has one canonical encoding in keys.
pub trait RecordId: Sized {
    /// Parses the bytes of a key. Returns `None` if they are not a canonical id of this type.
    fn from_key(bytes: &Bytes) -> Option<Self>;

    /// Encodes the id as the bytes of a key.
    fn to_key(&self) -> Bytes;
}

/// The user's bytes.
impl RecordId for Bytes {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Some(bytes.clone())
    }

    fn to_key(&self) -> Bytes {
        self.clone()
    }
}

macro_rules! text_ids {
    ($($id:ident)+) => {
        $(impl RecordId for $id {
            fn from_key(bytes: &Bytes) -> Option<Self> {
                Self::parse(std::str::from_utf8(bytes).ok()?)
            }

            fn to_key(&self) -> Bytes {
                self.to_string().into()
            }
        })+
    };
}

text_ids! { AccountName AlertId AllocationId MemberId }

impl RecordId for Name {
    fn from_key(bytes: &Bytes) -> Option<Self> {
        Self::from_bytes(bytes)
    }

    fn to_key(&self) -> Bytes {
        Bytes::copy_from_slice(self.as_bytes())
    }
}

impl State {
    /// Returns the value under `key`, or `None` if it is absent or has another kind.
    pub(crate) fn value<T: RecordValue + ?Sized>(&self, key: &Key) -> Option<&T> {
        T::of(&self.records.get(key)?.value)
    }

    /// Returns the records of a kind with their ids, in key order.
    pub fn all<T: RecordValue + ?Sized>(&self) -> impl Iterator<Item = (T::Id, &T)> {
        self.records_of(T::KIND)
            .filter_map(|(key, record)| Some((key.id::<T>()?, T::of(&record.value)?)))
    }

    /// Returns a network's records of a kind with their ids, in key order.
    pub fn all_in<T: RecordValue + ?Sized>(
        &self,
        network: &Name,
    ) -> impl Iterator<Item = (T::Id, &T)> {
        let range = KeyRange::in_network(T::KIND, network);
        let records = self.records.iter_from(&range.first());
        let records = records.take_while(move |(key, _)| range.contains(key));
        records.filter_map(|(key, record)| Some((key.id::<T>()?, T::of(&record.value)?)))
    }
}
