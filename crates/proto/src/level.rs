//! The request header in which a client advertises its feature level ([`quorate_core::base::level`]).
//!
//! It is a header rather than a field so that code that builds requests need not know about it. A
//! client that omits it is assumed to have the level of the first release, and receives no records
//! of kinds that were added later.

use quorate_core::Level;
use tonic::metadata::{MetadataMap, MetadataValue};

/// The name of the header. Its value is the feature level as a decimal number.
pub const HEADER: &str = "quorate-level";

/// Advertises the highest feature level that this build supports.
pub fn tell(metadata: &mut MetadataMap) {
    metadata.insert(HEADER, MetadataValue::from(u32::from(Level::NEWEST.get())));
}

/// Parses the feature level that a client advertised. `value` is the header's value, if any.
#[must_use]
pub fn told(value: Option<&[u8]>) -> Level {
    let number = value.and_then(|value| std::str::from_utf8(value).ok()?.parse().ok());
    Level::told(number)
}

#[cfg(test)]
mod tests {
    use super::*;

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
