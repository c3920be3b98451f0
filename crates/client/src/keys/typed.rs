//! Takes the value of one kind out of a record, without copying it.

use std::sync::Arc;

use quorate_core::{
    Alert, Allocation, Connection, Key, KeyedRecord, Network, Partition, Pool, Record, RecordValue,
    Versioned, Worker,
};
use quorate_proto::{ConvertError, convert::record::keyed_record, v1};

/// A record of kind `T`, with its id.
pub(crate) type Typed<T> = (<T as RecordValue>::Id, Versioned<Arc<T>>);

/// A value that its [`Record`] holds in an `Arc`.
pub(crate) trait Shared: RecordValue {
    fn shared(record: &Record) -> Option<Arc<Self>>;
}

macro_rules! shared {
    ($($kind:ident),+) => {$(
        impl Shared for $kind {
            fn shared(record: &Record) -> Option<Arc<Self>> {
                let Record::$kind(value) = record else { return None };
                Some(value.clone())
            }
        }
    )+};
}
shared!(Alert, Allocation, Connection, Network, Partition, Pool, Worker);

/// Returns `None` if the record has another kind.
pub(crate) fn of<T: Shared>(key: &Key, record: &Versioned<Record>) -> Option<Typed<T>> {
    let Versioned { created, modified, version, ref value } = *record;
    Some((key.id::<T>()?, Versioned { created, modified, version, value: T::shared(value)? }))
}

/// Like [`of`], for a record in a response, which must have this kind.
pub(crate) fn require<T: Shared>((key, record): KeyedRecord) -> Result<Typed<T>, ConvertError> {
    of(&key, &record).ok_or_else(|| ConvertError::new("", "unexpected record kind"))
}

/// Decodes a record that must have this kind.
pub(crate) fn decode<T: Shared>(message: v1::Record) -> Result<Typed<T>, ConvertError> {
    require(keyed_record(message)?)
}
