//! Converts a struct to and from its message, given only the names of its fields.
//!
//! The two types of a field decide how it is converted ([`Field`]): a [`Name`] travels as a string, an absent one as an empty
//! string, and so on. An error names the path of the field. A message with defaults or with rules that span fields has a
//! conversion of its own.

use std::collections::BTreeMap;

use quorate_core::{
    Generation, Name, OwnerState, PartitionId, Resources, Revision, SessionId, Severity,
    WorkerState, internal::lease::Units,
};

use super::{
    ConvertError, decode_enum, each, name,
    needs::{amounts, read_amounts, read_units, unit_names},
    text_or_empty,
    write::partition_id,
};
use crate::v1;

/// A value that travels in a field of type `M`.
pub(super) trait Field<M>: Sized {
    fn encode(&self) -> M;

    /// An error's path is relative to the field.
    fn decode(message: M) -> Result<Self, ConvertError>;
}

/// Implements `From<&Type>` for the message, `TryFrom` for the way back, and [`Field`].
///
/// `is_ready as ready` pairs fields with different names. A closing `..` is for a type that is `#[non_exhaustive]`: it starts
/// from its default.
macro_rules! fields {
    ($type:ty = $message:ty { $($field:ident $(as $wire:ident)?),+ $(,)? }) => {
        fields!(@paired literal, $type, $message, $(($field, $($wire)? $field))+);
    };
    ($type:ty = $message:ty { $($field:ident $(as $wire:ident)?,)+ .. }) => {
        fields!(@paired default, $type, $message, $(($field, $($wire)? $field))+);
    };
    (@paired $style:ident, $type:ty, $message:ty, $(($field:ident, $wire:ident $($unused:ident)?))+) => {
        impl From<&$type> for $message {
            fn from(value: &$type) -> Self {
                Self { $($wire: $crate::convert::fields::Field::encode(&value.$field)),+ }
            }
        }

        impl TryFrom<$message> for $type {
            type Error = $crate::ConvertError;

            fn try_from(message: $message) -> Result<Self, Self::Error> {
                use $crate::convert::{Within as _, fields::Field};
                Ok(fields!(@build $style $($field = Field::decode(message.$wire).within(stringify!($wire))?),+))
            }
        }

        $crate::convert::fields::message_field!($type = $message);
    };
    (@build literal $($field:ident = $value:expr),+) => {
        Self { $($field: $value),+ }
    };
    (@build default $($field:ident = $value:expr),+) => {{
        let mut built = Self::default();
        $(built.$field = $value;)+
        built
    }};
}
pub(super) use fields;

/// Implements [`Field`] for a type that converts to and from a message: as an item of a list, and as a required field.
macro_rules! message_field {
    ($type:ty = $message:ty) => {
        impl $crate::convert::fields::Field<$message> for $type {
            fn encode(&self) -> $message {
                self.into()
            }

            fn decode(message: $message) -> Result<Self, $crate::ConvertError> {
                message.try_into()
            }
        }

        impl $crate::convert::fields::Field<Option<$message>> for $type {
            fn encode(&self) -> Option<$message> {
                Some(self.into())
            }

            fn decode(message: Option<$message>) -> Result<Self, $crate::ConvertError> {
                $crate::convert::required(message, "")?.try_into()
            }
        }
    };
}
pub(super) use message_field;

/// Implements [`Field`] with two functions: one encodes, the other decodes.
macro_rules! field_types {
    ($($type:ty = $message:ty: $encode:expr, $decode:expr;)+) => {$(
        impl Field<$message> for $type {
            fn encode(&self) -> $message {
                let encode: fn(&Self) -> $message = $encode;
                encode(self)
            }

            fn decode(message: $message) -> Result<Self, ConvertError> {
                let decode: fn($message) -> Result<Self, ConvertError> = $decode;
                decode(message)
            }
        }
    )+};
}

field_types! {
    bool = bool: Clone::clone, Ok;
    u32 = u32: Clone::clone, Ok;
    u64 = u64: Clone::clone, Ok;
    i64 = i64: Clone::clone, Ok;
    String = String: Clone::clone, Ok;
    Option<u64> = Option<u64>: Clone::clone, Ok;
    BTreeMap<String, String> = BTreeMap<String, String>: Clone::clone, Ok;

    Revision = u64: |revision| revision.get(), |number| Ok(Revision(number));
    Generation = u64: |generation| generation.get(), |number| Ok(Generation(number));
    Name = String: |name| name.as_str().to_owned(), |text| name(&text, "");
    PartitionId = String: ToString::to_string, |text| partition_id(&text, "");
    Option<SessionId> = Option<v1::SessionId>: |id| id.map(Into::into), |id| Ok(id.map(Into::into));

    OwnerState = i32: |state| state.number(), |number| decode_enum(number, Self::from_number);
    Severity = i32: |severity| severity.number(), |number| decode_enum(number, Self::from_number);
    WorkerState = i32: |state| state.number(), |number| decode_enum(number, Self::from_number);

    BTreeMap<Name, u64> = BTreeMap<String, u64>: amounts, |amounts| read_amounts(amounts, "");
    Units = BTreeMap<String, v1::UnitNames>: unit_names, |units| read_units(units, "");
    Resources = Option<v1::Resources>:
        |resources| Some(resources.into()),
        |message| message.unwrap_or_default().try_into();
}

/// An empty string means `None`.
impl<T: Field<String> + ToString> Field<String> for Option<T> {
    fn encode(&self) -> String {
        text_or_empty(self.as_ref())
    }

    fn decode(text: String) -> Result<Self, ConvertError> {
        if text.is_empty() { Ok(None) } else { T::decode(text).map(Some) }
    }
}

impl<M, T: Field<M>> Field<Vec<M>> for Vec<T> {
    fn encode(&self) -> Vec<M> {
        self.iter().map(T::encode).collect()
    }

    fn decode(items: Vec<M>) -> Result<Self, ConvertError> {
        each(items, "", T::decode)
    }
}
