//! Permissions: a right on an area, optionally restricted to certain names. Text form:
//! `write keys:orders/*`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::Need;
use crate::{
    base::{key::KeyRange, name::Name},
    keys::reserved::NETWORKS,
};

named_enums! {
    /// An access level. Each right includes the preceding ones.
    Right {
        /// Read access.
        Read = "read",
        /// Operational access: write keys, run partitions, allocate resources.
        Write = "write",
        /// Administrative access: define networks, pools, settings, members and roles.
        Admin = "admin",
    }
    /// A class of objects that a permission applies to.
    Area {
        /// Keys and their values.
        Keys = "keys",
        /// Networks, with their partitions and connections.
        Networks = "networks",
        /// Workers.
        Workers = "workers",
        /// Resource pools and their allocations.
        Pools = "pools",
        /// Settings of the cluster.
        Settings = "settings",
        /// Coordinators, sessions and alerts.
        Members = "members",
        /// Backups, which contain the whole state.
        Backups = "backups",
        /// Roles and accounts.
        Access = "access",
        /// All areas.
        All = "all",
    }
}

/// A right on an area, optionally restricted by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permission {
    /// The granted right.
    pub right: Right,
    /// The area that the right applies to.
    pub area: Area,
    /// The names covered: one exact name, or a prefix followed by `*`. Empty means all names.
    pub names: String,
}

/// The error for an invalid permission. Its message states the violated rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPermission(String);

/// Maximum length of `Permission::names`, in bytes.
const NAMES_BYTES_MAX: usize = 1_024;

impl Permission {
    /// Checks that `names` is valid for the area.
    ///
    /// # Errors
    /// Fails with the violated rule.
    pub fn validate(&self) -> Result<(), InvalidPermission> {
        let Self { area, names, .. } = self;
        let invalid = |rule: String| Err(InvalidPermission(rule));
        if names.is_empty() {
            return Ok(());
        }
        let stem = names.strip_suffix('*').unwrap_or(names);
        match area {
            _ if names.len() > NAMES_BYTES_MAX => {
                invalid(format!("names have at most {NAMES_BYTES_MAX} bytes"))
            }
            _ if stem.is_empty() => invalid("no names stand for all, not *".into()),
            _ if stem.contains('*') => invalid(format!("{names:?}: a star is only at the end")),
            Area::Keys if names.chars().any(char::is_control) => {
                invalid("names have no control characters".into())
            }
            Area::Keys => Ok(()),
            Area::Networks | Area::Workers | Area::Pools if Name::new(stem).is_err() => {
                invalid(format!("{names:?} is neither a name nor the beginning of one and a star"))
            }
            Area::Networks | Area::Workers | Area::Pools => Ok(()),
            _ => invalid(format!("{area} cannot be limited to names")),
        }
    }

    /// Returns whether this permission allows the required access.
    pub(crate) fn covers(&self, need: &Need) -> bool {
        let is_there = match &need.range {
            _ if self.area == Area::All => true,
            Some(range) if (self.area, need.area) == (Area::Networks, Area::Keys) => {
                is_within(range, self.keys_of_networks().as_bytes())
            }
            _ if self.area != need.area => false,
            _ if self.names.is_empty() => true,
            None => false,
            Some(range) => match self.names.strip_suffix('*') {
                Some(stem) => is_within(range, stem.as_bytes()),
                None => self.exact_name_covers(range),
            },
        };
        is_there && self.right >= need.right
    }

    /// Returns whether this permission covers any key that starts with `prefix`.
    pub(super) fn reaches(&self, prefix: &str) -> bool {
        let overlaps = |stem: &str| stem.starts_with(prefix) || prefix.starts_with(stem);
        match (self.area, self.names.strip_suffix('*')) {
            (Area::All, _) => true,
            (Area::Networks, _) => overlaps(&self.keys_of_networks()),
            (Area::Keys, Some(stem)) => overlaps(stem),
            (Area::Keys, None) => self.names.is_empty() || self.names.starts_with(prefix),
            _ => false,
        }
    }

    /// Returns the key prefix under which processes of the covered networks store their state.
    fn keys_of_networks(&self) -> String {
        match self.names.strip_suffix('*') {
            Some(stem) => format!("{NETWORKS}{stem}"),
            None if self.names.is_empty() => NETWORKS.to_owned(),
            None => format!("{NETWORKS}{}/", self.names),
        }
    }

    /// Returns whether the exact name in `names` covers every record in `range`. Outside the `keys`
    /// area it also covers records below it, so `net` covers `net/0`.
    fn exact_name_covers(&self, range: &KeyRange) -> bool {
        let is_it = matches!(range, KeyRange::Single(key) if key.bytes == self.names.as_bytes());
        is_it || self.area != Area::Keys && is_within(range, format!("{}/", self.names).as_bytes())
    }
}

/// Returns whether every possible key in `range` starts with `stem`.
pub(crate) fn is_within(range: &KeyRange, stem: &[u8]) -> bool {
    match range {
        KeyRange::Single(key) => key.bytes.starts_with(stem),
        KeyRange::Prefix(_, bytes) => bytes.starts_with(stem),
        KeyRange::Bounds { start, end, .. } => {
            let ends = !end.is_empty() && (end.starts_with(stem) || is_prefix_end(end, stem));
            stem.is_empty() || start.starts_with(stem) && ends
        }
    }
}

/// Returns whether `end` is the exclusive upper bound of all keys that start with `stem`.
fn is_prefix_end(end: &[u8], stem: &[u8]) -> bool {
    match (end.split_last(), stem.split_last()) {
        (Some((end, end_rest)), Some((stem, stem_rest))) => {
            end_rest == stem_rest && stem.checked_add(1) == Some(*end)
        }
        _ => false,
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { right, area, names } = self;
        match names.as_str() {
            "" => write!(f, "{right} {area}"),
            names => write!(f, "{right} {area}:{names}"),
        }
    }
}

impl FromStr for Permission {
    type Err = InvalidPermission;

    fn from_str(text: &str) -> Result<Self, InvalidPermission> {
        let one_of =
            |all: &[&str]| InvalidPermission(format!("must begin with one of {}", all.join(", ")));
        let (right, rest) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
        let right = Right::ALL.into_iter().find(|it| it.as_str() == right);
        let right = right.ok_or_else(|| one_of(&Right::ALL.map(Right::as_str)))?;
        let (area, names) = match rest.trim_start().split_once(':') {
            Some((area, "")) => {
                let rule =
                    format!("names are missing behind {area}: (without the colon, all are meant)");
                return Err(InvalidPermission(rule));
            }
            Some(named) => named,
            None => (rest.trim_start(), ""),
        };
        let found = Area::ALL.into_iter().find(|it| it.as_str() == area);
        let area = found.ok_or_else(|| {
            let areas = Area::ALL.map(Area::as_str).join(", ");
            InvalidPermission(format!("{right} what? One of {areas}, not {area:?}"))
        })?;
        let names = if names == "*" { "" } else { names };
        let permission = Self { right, area, names: names.to_owned() };
        permission.validate().map(|()| permission)
    }
}
