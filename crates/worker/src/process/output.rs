//! The effects of handling a message: outputs, a response, state and timers.

use std::{
    collections::BTreeMap,
    error::Error,
    str::FromStr,
    sync::Arc,
    sync::Once,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use quorate_core::{Epoch, internal::lease::Units};
use serde::{Deserialize, Serialize};

use super::{Failure, timers::TimerChanges};
use crate::{
    flow::Outgoing,
    message::{Message, MessageId},
};

/// Collects the effects of handling a message: outputs, a response, and changes to state and
/// timers.
#[derive(Debug, Default)]
pub struct Output {
    sent: Vec<Sent>,
    answer: Option<Bytes>,
    state: Option<Bytes>,
    changes: Changes,
    pub(super) epoch: Epoch,
    pub(super) units: Option<Arc<Units>>,
}

/// The changes that a message makes to its key's state and timers.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// None: unchanged. `Some(None)`: deleted.
    pub(crate) value: Option<Option<Bytes>>,
    pub(crate) timers: TimerChanges,
}

/// An output that is sent once the handler has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    pub(super) port: Arc<str>,
    pub(super) key: Bytes,
    pub(super) data: Bytes,
    /// The bytes from which the id is derived, if not `data`. Not stored.
    pub(crate) id_data: Option<Bytes>,
}

/// The outputs and the response of a handled message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(super) sent: Vec<Sent>,
    pub(super) answer: Option<Bytes>,
}

/// An output in the store: port, key and data.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct StoredOutput(String, Bytes, Bytes);

impl From<&Sent> for StoredOutput {
    fn from(sent: &Sent) -> Self {
        Self(sent.port.to_string(), sent.key.clone(), sent.data.clone())
    }
}

impl From<StoredOutput> for Sent {
    fn from(StoredOutput(port, key, data): StoredOutput) -> Self {
        Self { port: port.into(), key, data, id_data: None }
    }
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.value.is_none() && self.timers.is_empty()
    }
}

impl Outcome {
    /// Returns an upper bound on the size in a deduplication record.
    pub(super) fn size(&self) -> usize {
        let sent = self.sent.iter().map(|it| it.port.len() + it.key.len() + it.data.len());
        let with_length = |bytes| bytes + if bytes < 251 { 3 } else { 11 };
        sent.chain(self.answer.as_ref().map(Bytes::len)).map(with_length).sum()
    }
}

impl Sent {
    /// Sets the key. Messages with equal keys stay in order, and go to the same instance of the
    /// receiving process.
    pub fn key(&mut self, key: impl Into<Bytes>) -> &mut Self {
        self.key = key.into();
        self
    }
}

impl Output {
    /// Creates the output for a message whose key has `state`.
    pub(super) fn new(state: Option<Bytes>) -> Self {
        Self { state, ..Self::default() }
    }

    /// Sends a message on `port`; `"out"` is the port of edges that name none. An output on a
    /// port without edges fails the handled message, unless the process has no outgoing edge at all.
    pub fn send(&mut self, port: &str, data: impl Into<Bytes>) -> &mut Sent {
        self.sent.push(Sent {
            port: port.into(),
            key: Bytes::new(),
            data: data.into(),
            id_data: None,
        });
        self.sent.last_mut().expect("it was pushed")
    }

    /// Responds to the request that the message descends from. The first response wins; if no
    /// caller is waiting, it is dropped.
    pub fn answer(&mut self, data: impl Into<Bytes>) {
        self.answer.get_or_insert_with(|| data.into());
    }

    /// Returns the epoch of the process's partition. Its [`token`](Epoch::token) fences writes to external systems: each
    /// later owner of the message's key has a higher one.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Returns the names of the partition's units of a resource, such as `["0"]` for `gpu`. All processes of a partition share
    /// them, and they do not change while an instance lives. Empty if it has none, or the resource is only an amount.
    #[must_use]
    pub fn units(&self, resource: &str) -> &[String] {
        let found = self.all_units().iter().find(|(name, _)| name.as_str() == resource);
        found.map_or(&[], |(_, names)| names)
    }

    /// Returns the [units](Output::units) of all resources.
    #[must_use]
    pub fn all_units(&self) -> &Units {
        static NONE: Units = Units::new();
        self.units.as_deref().unwrap_or(&NONE)
    }

    /// Returns the value last saved for the message's key.
    #[must_use]
    pub fn state(&self) -> Option<&Bytes> {
        self.changes.value.as_ref().unwrap_or(&self.state).as_ref()
    }

    /// Parses the saved value as text, such as a number.
    ///
    /// # Errors
    /// Fails if the value is not UTF-8, or does not parse as `T`. Returning that error retries the
    /// message.
    pub fn parsed_state<T: FromStr<Err: Error>>(&self) -> Result<Option<T>, Failure> {
        let text = self.state().map(|state| std::str::from_utf8(state)).transpose()?;
        Ok(text.map(str::parse).transpose()?)
    }

    /// Saves a value for the message's key. It is committed together with the message id before any
    /// output is sent, so that each message counts exactly once. Only for processes that set
    /// `KEEPS_STATE`.
    pub fn save(&mut self, value: impl Into<Bytes>) {
        self.changes.value = Some(Some(value.into()));
    }

    /// Deletes the state of the message's key from the store, exactly once like [`Self::save`]. If
    /// both are called, the last call wins.
    pub fn forget(&mut self) {
        self.changes.value = Some(None);
    }

    /// Sets a timer of the message's key, or resets the one with this name. It is saved like the state, and fires once: the
    /// process then gets a message of that key whose [`Message::timer`] is the name. Only for processes that keep state.
    ///
    /// The message fails if a name is empty or longer than 256 bytes, if it changes more than 100 timers, or if its key would
    /// have more than 1,000.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use quorate_worker::{Failure, Message, Output, Process};
    ///
    /// /// Sends how many messages a key had, once it has been silent for a minute.
    /// struct Sessions;
    ///
    /// impl Process for Sessions {
    ///     const KEEPS_STATE: bool = true;
    ///
    ///     async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
    ///         let count = output.parsed_state::<u64>()?.unwrap_or(0);
    ///         if message.timer().is_some() {
    ///             output.send("out", count.to_string()).key(message.key.clone());
    ///             output.forget();
    ///         } else {
    ///             output.save((count + 1).to_string());
    ///             output.set_timer("silence", Duration::from_secs(60));
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// ```
    pub fn set_timer(&mut self, name: &str, after: Duration) {
        self.set_timer_since_epoch(name, since_epoch(SystemTime::now()).saturating_add(after));
    }

    /// Like `set_timer`, for an absolute time on the worker's clock. If that has passed, the timer
    /// fires as soon as possible.
    pub fn set_timer_at(&mut self, name: &str, at: SystemTime) {
        self.set_timer_since_epoch(name, since_epoch(at));
    }

    /// Cancels a timer of the message's key, if it is set. It does not fire, even if it is due already.
    pub fn cancel_timer(&mut self, name: &str) {
        self.changes.timers.insert(name.to_owned(), None);
    }

    /// Fails if a batch has used what needs a single key.
    pub(super) fn check_batch(&self) -> Result<(), Failure> {
        static WARNED: Once = Once::new();
        if self.answer.is_some() {
            WARNED.call_once(|| {
                tracing::warn!("a batch has no single caller, so its `answer` is dropped")
            });
        }
        let why = "a batch cannot use state or timers: send its result to a process that has state";
        if self.changes.is_empty() { Ok(()) } else { Err(Failure::refuse(why)) }
    }

    fn set_timer_since_epoch(&mut self, name: &str, at: Duration) {
        // Rounded up, so that it never fires early.
        let at_ms = u64::try_from(at.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        self.changes.timers.insert(name.to_owned(), Some(at_ms));
    }

    /// Returns the port of each output.
    pub(super) fn ports(&self) -> impl Iterator<Item = &str> {
        self.sent.iter().map(|sent| &*sent.port)
    }

    /// Returns the size of the largest output or response.
    pub(super) fn largest(&self) -> usize {
        let sent = self.sent.iter().map(|sent| sent.key.len() + sent.data.len());
        sent.chain(self.answer.as_ref().map(Bytes::len)).max().unwrap_or(0)
    }

    /// Splits into what is sent and what is saved.
    pub(crate) fn into_parts(self) -> (Outcome, Changes) {
        (Outcome { sent: self.sent, answer: self.answer }, self.changes)
    }
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Assigns ids to the outputs of `parent`, in the scheme of its id.
///
/// A stable id ignores the data of an output that is the only one with its port and key. Others are distinguished by their
/// data, since they may come in another order next time.
pub(super) fn outgoing(
    process: &str,
    role: &str,
    parent: &Message,
    sent: &[Sent],
) -> Vec<Outgoing> {
    if !parent.id.is_stable() {
        return outgoing_by_content(process, parent, sent);
    }
    let mut is_shared = BTreeMap::new();
    for one in sent.iter().filter(|_| sent.len() > 1) {
        is_shared.entry((&one.port, &one.key)).and_modify(|it| *it = true).or_insert(false);
    }
    with_ids(role, parent, sent, |one| is_shared.get(&(&one.port, &one.key)) == Some(&true))
}

/// Assigns ids that depend on each output's data.
pub(super) fn outgoing_by_content(process: &str, parent: &Message, sent: &[Sent]) -> Vec<Outgoing> {
    with_ids(process, parent, sent, |_| true)
}

fn with_ids<'a>(
    name: &str,
    parent: &Message,
    sent: &'a [Sent],
    hashes_data: impl Fn(&'a Sent) -> bool,
) -> Vec<Outgoing> {
    let mut repeats: BTreeMap<MessageId, u32> = BTreeMap::new();
    let output = |one: &'a Sent| {
        let Sent { port, key, data, id_data } = one;
        let hashed = if hashes_data(one) { &id_data.as_ref().unwrap_or(data)[..] } else { &[] };
        let id = |repeats| MessageId::of_output(parent.id, name, port, key, hashed, repeats);
        let first = id(0);
        // A single output needs no repeat count.
        let before = if sent.len() == 1 {
            0
        } else {
            *repeats.entry(first).and_modify(|it| *it += 1).or_insert(0)
        };
        let id = if before == 0 { first } else { id(before) };
        let id = if parent.id.is_stable() { id.into_stable() } else { id };
        let (key, data, hops) = (key.clone(), data.clone(), parent.hops.saturating_add(1));
        let message = Message { id, key, data, origin: parent.origin, hops };
        Outgoing { port: port.clone(), message }
    };
    sent.iter().map(output).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_can_be_derived_from_other_data() {
        let (key, data, origin) = Default::default();
        let parent = Message { id: MessageId(7), key, data, origin, hops: 1 };
        let mut output = Output::default();
        output.send("out", "new").id_data = Some("old".into());
        let sent = outgoing("p", "p", &parent, &output.sent).remove(0).message;
        assert_eq!(sent.id, MessageId::of_output(parent.id, "p", "out", b"", b"old", 0));
        assert_eq!(sent.data, "new");
    }

    #[test]
    fn equal_outputs_are_told_apart_in_any_order() {
        let parent = Message {
            id: MessageId(7).into_stable(),
            key: Bytes::new(),
            data: Bytes::new(),
            origin: crate::message::Origin::default(),
            hops: 1,
        };
        let mut output = Output::default();
        for data in ["a", "b", "a"] {
            output.send("out", data);
        }
        let mut sent = output.into_parts().0.sent;
        let ids = |sent: &[Sent]| {
            let mut ids: Vec<_> =
                outgoing("p", "p", &parent, sent).into_iter().map(|it| it.message.id).collect();
            ids.sort_unstable();
            ids.dedup();
            ids
        };
        let all = ids(&sent);
        assert_eq!(all.len(), 3);
        sent.reverse();
        assert_eq!(ids(&sent), all);
    }
}
