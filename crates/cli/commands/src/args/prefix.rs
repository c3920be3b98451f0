//! `--prefix` in both orders: as an option with a value, and as a flag after the key, as in etcdctl.

use crate::failure::Failure;

/// What a key and `--prefix` select together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection<'a> {
    All,
    Key(&'a str),
    Prefix(&'a str),
}

impl<'a> Selection<'a> {
    /// `prefix` is `Some(None)` for the flag without a value.
    ///
    /// # Errors
    /// Fails with a usage [`Failure`] if there are two keys, or the flag has none.
    pub(crate) fn of(
        key: Option<&'a str>,
        prefix: Option<Option<&'a str>>,
    ) -> Result<Self, Failure> {
        match (key, prefix) {
            (None, None) => Ok(Self::All),
            (Some(key), None) => Ok(Self::Key(key)),
            (Some(prefix), Some(None)) | (None, Some(Some(prefix))) => Ok(Self::Prefix(prefix)),
            (None, Some(None)) => Err(Failure::usage("--prefix needs a value")),
            (Some(_), Some(Some(_))) => Err(Failure::usage("give a key or a prefix, not both")),
        }
    }

    pub(crate) const fn prefix(self) -> Option<&'a str> {
        match self {
            Self::Prefix(prefix) => Some(prefix),
            Self::All | Self::Key(_) => None,
        }
    }
}
