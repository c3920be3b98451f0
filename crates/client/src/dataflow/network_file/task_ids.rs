//! Maps WfFormat task ids to process names.
//!
//! An id that is a valid name is kept. In other ids (`align#3`, `merge:1/2`, or one that is too
//! long), invalid characters become dashes, and a hash is appended if the name would be too long or
//! collide with another task's.
//!
//! Invariant: the names depend on the set of ids alone, not on their order.

use std::collections::BTreeMap;

use quorate_core::{Name, digest};

use super::field::{Field, Invalid};

/// The name of each task's process, by the task's id.
#[derive(Debug, Default)]
pub(super) struct TaskIds<'d>(BTreeMap<&'d str, Name>);

impl<'d> TaskIds<'d> {
    /// Assigns a name to each task in `tasks`.
    pub(super) fn of(tasks: &Field<'d, '_>) -> Result<Self, Invalid> {
        let mut ids = BTreeMap::new();
        for task in tasks.items()? {
            let id = task.required("id")?;
            let text = id.text()?;
            if text.is_empty() {
                return Err(id.invalid("must not be empty"));
            }
            ids.insert(text, readable(text));
        }
        let mut users: BTreeMap<String, usize> = BTreeMap::new();
        ids.values().for_each(|name| *users.entry(name.clone()).or_default() += 1);
        let name = |(id, name): (&'d str, String)| {
            let unique = Name::new(id).is_ok()
                || users.get(&name) == Some(&1) && name.len() <= PREFIX_LEN_MAX;
            let name = if unique { name } else { hashed(id, &name) };
            (id, Name::new(&name).expect("only characters and the length of a name are left"))
        };
        Ok(Self(ids.into_iter().map(name).collect()))
    }

    /// Returns the process name of the task that `field` refers to.
    pub(super) fn named_by(&self, field: &Field<'_, '_>) -> Result<Name, Invalid> {
        let text = field.text()?;
        self.0.get(text).cloned().ok_or_else(|| {
            let shown: String = text.chars().take(Name::LEN_MAX).collect();
            field.invalid(format!("there is no process {shown:?}"))
        })
    }
}

/// The length left for a name after reserving the dash and the 8-digit hash.
const PREFIX_LEN_MAX: usize = Name::LEN_MAX - 9;

fn readable(id: &str) -> String {
    if Name::new(id).is_ok() {
        return id.to_owned();
    }
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let text: String = id.chars().map(|c| if allowed(c) { c } else { '-' }).collect();
    if text.starts_with(|c: char| c.is_ascii_alphanumeric()) { text } else { format!("t{text}") }
}

fn hashed(id: &str, name: &str) -> String {
    let hash = digest(&id) & u64::from(u32::MAX);
    format!("{}-{hash:08x}", &name[..name.len().min(PREFIX_LEN_MAX)])
}
