//! Special JSON forms, so that ids, amounts and hashes look the same as in all other output.

use prost_reflect::{EnumDescriptor, MessageDescriptor};

/// How a message is represented in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// An object of its fields.
    Fields,
    /// `0.7`: restore epoch and revision.
    Id,
    /// `0123456789abcdef.0.7`: cluster, restore epoch and revision.
    Resume,
    /// Amounts by resource.
    Amounts,
    /// The list in its field `names`.
    Names,
    /// For each resource, an amount or a list of names.
    AmountsOrNames,
    /// A key object, or a string as shorthand for an entry's key.
    Key,
    /// A selector object, or a string as shorthand for one entry.
    Selector,
    /// The JSON document in its field `json`.
    Document,
}

impl Shape {
    pub(super) fn of(message: &MessageDescriptor) -> Self {
        match message.name() {
            "SessionId" | "Epoch" => Self::Id,
            "ResumeToken" => Self::Resume,
            "Resources" => Self::Amounts,
            "UnitNames" => Self::Names,
            "WorkerResources" => Self::AmountsOrNames,
            "Key" => Self::Key,
            "Selector" => Self::Selector,
            "NetworkOptions" => Self::Document,
            _ => Self::Fields,
        }
    }
}

/// Returns whether a numeric field is written as 16 hex digits.
pub(super) fn is_hex(field: &str) -> bool {
    ["cluster_id", "state_hash"].contains(&field)
}

/// Returns the prefix of an enum's value names: `MEMBER_ROLE_` for `MemberRole`.
pub(super) fn enum_prefix(descriptor: &EnumDescriptor) -> String {
    kebab(descriptor.name()).replace('-', "_").to_uppercase() + "_"
}

/// Converts a name to kebab case: `what-if-lost` for `WhatIfLost`.
pub(super) fn kebab(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !text.is_empty() {
            text.push('-');
        }
        text.push(letter.to_ascii_lowercase());
    }
    text
}
