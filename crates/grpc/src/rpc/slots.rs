//! A limited number of slots, of which no account can take the last ones from the others.
//!
//! The rule is [`leaves_enough`]. Callers that no role limits may take any free slot.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use quorate_core::{AccountName, internal::leaves_enough};
use quorate_proto::{ErrorDetails, Reason};
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};
use tonic::{Code, Status};

/// The slots of one kind on this coordinator.
pub(crate) struct Slots {
    /// What they are for, in the plural.
    what: &'static str,
    /// The configuration key that sets `max`.
    key: &'static str,
    max: u64,
    taken: Mutex<Taken>,
    released: Notify,
}

#[derive(Default)]
struct Taken {
    total: u64,
    by_account: BTreeMap<AccountName, u64>,
}

/// A slot in use. Released on drop.
pub(crate) struct Slot {
    slots: Arc<Slots>,
    account: Option<AccountName>,
}

impl Slots {
    pub(crate) fn new(what: &'static str, key: &'static str, max: usize) -> Arc<Self> {
        Arc::new(Self {
            what,
            key,
            max: max as u64,
            taken: Mutex::default(),
            released: Notify::new(),
        })
    }

    /// Takes a slot, or fails with `LIMIT_EXCEEDED`.
    pub(crate) fn take(self: &Arc<Self>, account: Option<AccountName>) -> Result<Slot, Status> {
        let Self { what, max, .. } = **self;
        let mut taken = self.taken.lock();
        let Some(free) = max.checked_sub(taken.total + 1) else {
            return Err(self
                .refusal(format!("this coordinator already serves the maximum of {max} {what}")));
        };
        if let Some(account) = &account {
            let held = taken.by_account.entry(account.clone()).or_default();
            if !leaves_enough(*held, free) {
                return Err(self.refusal(format!(
                    "account {account} has {held} of this coordinator's {max} {what}, and the rest \
                     is kept for other accounts"
                )));
            }
            *held += 1;
        }
        taken.total += 1;
        Ok(Slot { slots: Arc::clone(self), account })
    }

    /// Like `take`, but an account that is refused only for the sake of others waits for its turn.
    pub(crate) async fn wait(
        self: &Arc<Self>,
        account: Option<AccountName>,
        until: Instant,
    ) -> Result<Slot, Status> {
        loop {
            let released = self.released.notified();
            let slot = self.take(account.clone());
            let is_full = self.taken.lock().total >= self.max;
            if slot.is_ok() || is_full || timeout_at(until, released).await.is_err() {
                return slot;
            }
        }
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
        if let Some(account) = &self.account {
            match taken.by_account.get_mut(account) {
                Some(held) if *held > 1 => *held -= 1,
                _ => _ = taken.by_account.remove(account),
            }
        }
        self.slots.released.notify_waiters();
    }
}
