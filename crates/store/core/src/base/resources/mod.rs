//! Amounts of resources.
//!
//! Invariant: an amount of 0 is not stored, so that equal resources are equal values.
//!
//! Clones share their amounts, since each version of a partition and each planner's view has the same demand.

mod amounts;

use std::{collections::BTreeMap, fmt, sync::Arc};

use serde::{Deserialize, Serialize, Serializer};

use self::amounts::Amounts;
use crate::base::name::Name;

/// An amount per resource name, such as `cpu_millis` and `memory_bytes`. Absent means 0.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "BTreeMap<Name, u64>")]
pub struct Resources(
    /// `None` if it would be empty.
    Option<Arc<Amounts>>,
);

impl Resources {
    /// Thousandths of a core.
    pub const CPU_MILLIS: &'static str = "cpu_millis";
    /// Bytes of memory.
    pub const MEMORY_BYTES: &'static str = "memory_bytes";

    /// Sets the amount of one resource.
    pub fn set(&mut self, name: Name, amount: u64) {
        Arc::make_mut(self.0.get_or_insert_default()).set(name, amount);
        self.0.take_if(|it| it.len() == 0);
    }

    /// The amount of one resource.
    #[must_use]
    pub fn get(&self, name: &Name) -> u64 {
        self.amounts().get(name)
    }

    /// The amounts that are not 0, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&Name, u64)> {
        self.amounts().iter()
    }

    /// Returns the number of resources with a non-zero amount.
    #[must_use]
    pub fn len(&self) -> usize {
        self.amounts().len()
    }

    /// Whether every amount is 0.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds `times` x `other`, resource by resource; saturates.
    pub fn add(&mut self, other: &Self, times: u32) {
        if self.is_empty() && times == 1 {
            return self.clone_from(other);
        }
        for (name, amount) in other.iter() {
            let sum = self.get(name).saturating_add(amount.saturating_mul(u64::from(times)));
            self.set(name.clone(), sum);
        }
    }

    /// Returns the dominant share: the largest fraction of `total` among these amounts, in parts
    /// per million. A resource that is absent from `total` counts as 0.
    #[must_use]
    pub fn dominant_share_ppm(&self, total: &Self) -> u64 {
        let share = |(name, amount): (&Name, u64)| match total.get(name) {
            0 => 0,
            all => {
                u64::try_from(u128::from(amount) * 1_000_000 / u128::from(all)).unwrap_or(u64::MAX)
            }
        };
        self.iter().map(share).max().unwrap_or(0)
    }

    fn amounts(&self) -> &Amounts {
        static NONE: Amounts = Amounts::List(Vec::new());
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Resources").field(self.amounts()).finish()
    }
}

impl Serialize for Resources {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct("Resources", self.amounts())
    }
}

impl FromIterator<(Name, u64)> for Resources {
    fn from_iter<I: IntoIterator<Item = (Name, u64)>>(amounts: I) -> Self {
        let mut resources = Self::default();
        for (name, amount) in amounts {
            resources.set(name, amount);
        }
        resources
    }
}

impl From<BTreeMap<Name, u64>> for Resources {
    fn from(mut amounts: BTreeMap<Name, u64>) -> Self {
        amounts.retain(|_, amount| *amount != 0);
        Self((!amounts.is_empty()).then(|| Arc::new(amounts.into())))
    }
}
