//! Permissions: a right on an area, or on some names of it. As text: `write keys:orders/*`.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::Need;
use crate::{key::KeyRange, name::Name};

named_enums! {
    /// What may be done. Each includes those before it.
    Right {
        /// See it.
        Read = "read",
        /// Use it: write keys, run partitions, take resources.
        Write = "write",
        /// Define it: networks, pools, settings, members, roles.
        Admin = "admin",
    }
    /// What something is done to.
    Area {
        /// Keys and their values.
        Keys = "keys",
        /// Networks, with their partitions and connections.
        Networks = "networks",
        /// Workers.
        Workers = "workers",
        /// Pools of resources, and what is allocated of them.
        Pools = "pools",
        /// Settings of the cluster.
        Settings = "settings",
        /// Coordinators, sessions and alerts.
        Members = "members",
        /// Backups, which hold everything.
        Backups = "backups",
        /// Roles and accounts.
        Access = "access",
        /// All of these.
        All = "all",
    }
}

/// Allows something.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Permission {
    /// What may be done.
    pub right: Right,
    /// To what.
    pub area: Area,
    /// To which of them: one name, or with a star at its end all that begin with it. Empty: to all.
    pub names: String,
}

/// A permission that cannot be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPermission(String);

/// What keys begin with that belong to networks. The name of one follows, and a slash.
const NETWORKS: &str = "networks/";

/// Most bytes of the names.
const NAMES_BYTES_MAX: usize = 1_024;

impl Permission {
    /// Checks it.
    ///
    /// # Errors
    /// The rule that it breaks.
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

    /// Whether it allows what is needed.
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
                None => self.names_all(range),
            },
        };
        is_there && self.right >= need.right
    }

    /// What the keys begin with in which processes of its networks keep their state.
    fn keys_of_networks(&self) -> String {
        match self.names.strip_suffix('*') {
            Some(stem) => format!("{NETWORKS}{stem}"),
            None if self.names.is_empty() => NETWORKS.to_owned(),
            None => format!("{NETWORKS}{}/", self.names),
        }
    }

    /// Whether its one name is that of every record in a range. But for keys, a record's name ends with it or
    /// goes on after a slash: `net/0`.
    fn names_all(&self, range: &KeyRange) -> bool {
        let is_it = matches!(range, KeyRange::Single(key) if key.bytes == self.names.as_bytes());
        is_it || self.area != Area::Keys && is_within(range, format!("{}/", self.names).as_bytes())
    }
}

/// Whether all that can be in a range begins with these bytes.
pub(super) fn is_within(range: &KeyRange, stem: &[u8]) -> bool {
    match range {
        KeyRange::Single(key) => key.bytes.starts_with(stem),
        KeyRange::Prefix(_, bytes) => bytes.starts_with(stem),
        KeyRange::Bounds { start, end, .. } => {
            let ends = !end.is_empty() && (end.starts_with(stem) || follows(end, stem));
            stem.is_empty() || start.starts_with(stem) && ends
        }
    }
}

/// Whether these bytes are the first after all that begin with the stem.
fn follows(end: &[u8], stem: &[u8]) -> bool {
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
