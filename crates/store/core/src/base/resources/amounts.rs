//! A map of amounts that is small in memory when it has few entries, as nearly all have.
//!
//! Each process of a network has one, and the smallest `BTreeMap` takes four times the memory of a list of two.

use std::{collections::BTreeMap, fmt, mem};

use serde::{Serialize, Serializer, ser::SerializeMap as _};

use crate::base::name::Name;

/// A longer list becomes a tree: the total of a network can have a resource for each process.
const LISTED_MAX: usize = 8;

/// Compares, prints and serializes like a `BTreeMap`. Invariant: no amount is 0.
#[derive(Clone)]
pub(super) enum Amounts {
    /// Sorted by name.
    List(Vec<(Name, u64)>),
    Tree(BTreeMap<Name, u64>),
}

impl Amounts {
    pub(super) fn get(&self, name: &Name) -> u64 {
        match self {
            Self::List(list) => list.iter().find(|it| it.0 == *name).map_or(0, |it| it.1),
            Self::Tree(tree) => tree.get(name).copied().unwrap_or(0),
        }
    }

    pub(super) fn set(&mut self, name: Name, amount: u64) {
        match self {
            Self::Tree(tree) if amount == 0 => _ = tree.remove(&name),
            Self::Tree(tree) => _ = tree.insert(name, amount),
            Self::List(list) => {
                match list.binary_search_by(|it| it.0.cmp(&name)) {
                    Ok(at) if amount == 0 => _ = list.remove(at),
                    Ok(at) => list[at].1 = amount,
                    Err(_) if amount == 0 => {}
                    Err(at) => list.insert(at, (name, amount)),
                }
                if list.len() > LISTED_MAX {
                    *self = Self::Tree(mem::take(list).into_iter().collect());
                }
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::List(list) => list.len(),
            Self::Tree(tree) => tree.len(),
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Name, u64)> {
        let (list, mut tree) = match self {
            Self::List(list) => (list.as_slice(), None),
            Self::Tree(tree) => (&[][..], Some(tree.iter())),
        };
        let listed = list.iter().map(|(name, amount)| (name, amount));
        let all = listed.chain(std::iter::from_fn(move || tree.as_mut()?.next()));
        all.map(|(name, amount)| (name, *amount))
    }
}

impl From<BTreeMap<Name, u64>> for Amounts {
    fn from(tree: BTreeMap<Name, u64>) -> Self {
        if tree.len() > LISTED_MAX {
            return Self::Tree(tree);
        }
        // `collect` would allocate at least four places.
        let mut list = Vec::with_capacity(tree.len());
        list.extend(tree);
        Self::List(list)
    }
}

impl Default for Amounts {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl PartialEq for Amounts {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Amounts {}

impl fmt::Debug for Amounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for Amounts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.iter().try_for_each(|(name, amount)| map.serialize_entry(name, &amount))?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{base::codec, fixtures::name};

    proptest! {
        #[test]
        fn amounts_agree_with_a_sorted_map(sets in prop::collection::vec(("[a-p]", 0..4_u64), 0..60)) {
            let mut amounts = Amounts::default();
            let mut model = BTreeMap::new();
            for (text, amount) in sets {
                let name = name(&text);
                prop_assert_eq!(amounts.get(&name), model.get(&name).copied().unwrap_or(0));
                amounts.set(name.clone(), amount);
                model.insert(name, amount);
                model.retain(|_, amount| *amount > 0);

                prop_assert_eq!(&amounts, &Amounts::from(model.clone()));
                prop_assert_eq!(format!("{amounts:?}"), format!("{model:?}"));
                prop_assert_eq!(codec::encode(&amounts), codec::encode(&model));
            }
        }
    }
}
