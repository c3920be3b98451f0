//! A limited number of slots, of which no account can take the last ones from the others.
//!
//! One account may use the whole limit. Beyond it, a reserve admits the accounts that hold at most half of all slots, by the
//! rule of [`leaves_enough`]. The callers that no role limits count as one account.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_core::{AccountName, internal::leaves_enough};
use quorate_proto::{ErrorDetails, Reason};
use tonic::{Code, Status};

/// The reserve has one slot for this many of the limit.
const SLOTS_PER_RESERVED: u64 = 8;

/// The slots of one kind on this coordinator.
pub(crate) struct Slots {
    /// What they are for, in the plural.
    what: &'static str,
    /// The configuration key that sets `max`.
    key: &'static str,
    max: u64,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    total: u64,
    by_account: BTreeMap<Option<AccountName>, u64>,
}

/// A slot in use. Released on drop.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    account: Option<AccountName>,
}

impl Slots {
    pub(crate) fn new(what: &'static str, key: &'static str, max: usize) -> Arc<Self> {
        Arc::new(Self { what, key, max: max as u64, taken: Mutex::default() })
    }

    /// Takes a slot, or fails with `LIMIT_EXCEEDED`.
    pub(crate) fn take(self: &Arc<Self>, account: Option<AccountName>) -> Result<Slot, Status> {
        let Self { what, max, .. } = **self;
        let mut taken = self.taken.lock();
        let held = taken.by_account.get(&account).copied().unwrap_or(0);
        let free = (max + max.div_ceil(SLOTS_PER_RESERVED)).checked_sub(taken.total + 1);
        let may_use_reserve =
            2 * held <= taken.total && free.is_some_and(|it| leaves_enough(held, it));
        if taken.total >= max && !may_use_reserve {
            let own =
                account.map(|it| format!("; account {it} has {held} of them")).unwrap_or_default();
            let message =
                format!("this coordinator already serves the maximum of {max} {what}{own}");
            return Err(self.refusal(message));
        }

        taken.by_account.insert(account.clone(), held + 1);
        taken.total += 1;
        Ok(Slot { slots: Arc::clone(self), account })
    }

    fn refusal(&self, message: String) -> Status {
        ErrorDetails::new(Reason::LimitExceeded, message)
            .with_code(Code::ResourceExhausted)
            .with_field("", format!("{} = {}", self.key, self.max))
            .into()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.slots.taken.lock();
        taken.total -= 1;
        match taken.by_account.get_mut(&self.account) {
            Some(held) if *held > 1 => *held -= 1,
            _ => _ = taken.by_account.remove(&self.account),
        }
    }
}
