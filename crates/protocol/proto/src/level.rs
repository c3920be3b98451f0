//! The request header in which a client advertises its feature level ([`quorate_core::base::level`]).
//!
//! A library sends it, so that a watch with an empty filter never gets a record of a later release, which
//! the library could not decode. Generated clients skip what they do not know, and need not send it. A read of a network has it
//! too: only an older library gets the network that stands for a shard set.

use quorate_core::Level;
use tonic::metadata::{MetadataMap, MetadataValue};

/// The name of the header. Its value is the feature level as a decimal number.
pub const HEADER: &str = "quorate-level";

/// Advertises the highest feature level that this build supports.
pub fn tell(metadata: &mut MetadataMap) {
    metadata.insert(HEADER, MetadataValue::from(own()));
}

/// Returns the header's value for this build.
#[must_use]
pub fn own() -> u32 {
    Level::NEWEST.get().into()
}

/// Parses the feature level that a client advertised. `value` is the header's value, if any.
#[must_use]
pub fn told(value: Option<&[u8]>) -> Level {
    let number = value.and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
    Level::told(number)
}

/// Returns the feature level whose kinds of records a watch with an empty filter gets. `value` is the
/// header's value; without it, that is every stored kind.
#[must_use]
pub fn of_subscriber(value: Option<&[u8]>) -> Level {
    if value.is_some() { told(value).max(Level::SERVED_MIN) } else { Level::NEWEST }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_without_the_header_gets_every_kind() {
        assert_eq!(of_subscriber(None), Level::NEWEST);
        assert_eq!(of_subscriber(Some(b"12")), Level::new(12));
    }

    #[test]
    fn the_advertised_level_is_parsed() {
        let mut metadata = MetadataMap::new();
        let received = |metadata: &MetadataMap| told(metadata.get(HEADER).map(|it| it.as_bytes()));
        assert_eq!(received(&metadata), Level::OLDEST);
        tell(&mut metadata);
        assert_eq!(received(&metadata), Level::NEWEST);
        for odd in ["", "x", "-1", "0"] {
            assert_eq!(told(Some(odd.as_bytes())), Level::OLDEST, "{odd:?}");
        }
    }
}
