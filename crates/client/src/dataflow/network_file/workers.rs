//! Files of hypothetical workers, on which a network can be planned.
//!
//! ```toml
//! [[workers]]
//! name = "w1"                                          # unique, a name
//! capacity = { cpu = 4, memory = "16GiB", gpu = 1 }    # a resource that is absent is not limited
//! labels = { zone = "a", rack = "a1" }                 # absent: none
//! ```

use std::collections::BTreeMap;

use super::{
    field::{Field, Invalid},
    from_toml::labels,
};
use crate::SupposedWorker;

/// Reads the workers from a document. There must be at least one.
pub(super) fn workers(root: &Field<'_, '_>) -> Result<Vec<SupposedWorker>, Invalid> {
    root.only(&["workers"])?;
    let list = root.required("workers")?;
    let (mut workers, mut places) = (Vec::new(), BTreeMap::new());
    for field in list.items()? {
        let worker = worker(&field)?;
        if let Some(first) = places.insert(worker.name.clone(), field.path()) {
            let rule = format!("{} is already {first}", worker.name);
            return Err(field.required("name")?.invalid(rule));
        }
        workers.push(worker);
    }
    if workers.is_empty() {
        return Err(list.invalid("must not be empty"));
    }
    Ok(workers)
}

fn worker(field: &Field<'_, '_>) -> Result<SupposedWorker, Invalid> {
    field.only(&["name", "capacity", "labels"])?;
    let capacity = match field.optional("capacity")? {
        Some(capacity) => {
            let amounts = capacity.resources()?;
            // Zero amounts are dropped, and an absent resource would be unlimited.
            if amounts.len() < capacity.entries()?.count() {
                return Err(capacity.invalid("no amount may be 0; leave out what is not limited"));
            }
            amounts
        }
        None => Default::default(),
    };
    let labels = field.optional("labels")?.map_or(Ok(BTreeMap::new()), |it| labels(&it))?;
    Ok(SupposedWorker { name: field.required("name")?.name()?, capacity, labels })
}
