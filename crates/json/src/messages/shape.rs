//! Where a message is no object of its fields: ids, amounts and hashes are written as everywhere else.

use prost_reflect::{EnumDescriptor, MessageDescriptor};

/// Messages that are a text or a map.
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
    /// A key, or text for the key of an entry.
    Key,
    /// A selector, or text for one entry.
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
            "Key" => Self::Key,
            "Selector" => Self::Selector,
            "NetworkOptions" => Self::Document,
            _ => Self::Fields,
        }
    }
}

/// Whether a number is written as 16 hex digits.
pub(super) fn is_hex(field: &str) -> bool {
    ["cluster_id", "state_hash"].contains(&field)
}

/// What all values of an enum begin with: `MEMBER_ROLE_` for `MemberRole`.
pub(super) fn enum_prefix(descriptor: &EnumDescriptor) -> String {
    kebab(descriptor.name()).replace('-', "_").to_uppercase() + "_"
}

/// `what-if-lost` for `WhatIfLost`.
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
