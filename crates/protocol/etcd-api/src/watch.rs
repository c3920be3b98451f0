//! The watches of one stream. Each is a cursor into the history, and those that were woken are
//! served round-robin.
//!
//! Invariants: `created` is sent first. A revision is split only with `fragment`. A header's
//! revision means that the watch has been sent everything up to it. A requested progress
//! notification is never below the revision of an earlier event.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
};

use prost::Message as _;
use quorate_core::{
    Change, KeyRange, Revision, State,
    internal::{
        etcd::{is_compacted, key_value, oldest_start_in},
        gaps::first_retained,
        watch::{Candidates, Topic, missed_nothing},
    },
};

use crate::{
    etcdserverpb::{self as pb, watch_create_request::FilterType},
    mvccpb::{self, event::EventType},
    request::{self, WRITE_BYTES_DEFAULT},
    response::{self, number},
};

/// The watch id in a rejection, and in a progress notification for all watches.
const NO_ID: i64 = -1;
/// Approximate limit on the changes that one step scans, so that it does not monopolize its thread.
const SCANNED_MAX: usize = 8_192;
/// The size limit beyond which no further revision is added to a response.
const RESPONSE_BYTES: usize = 128 << 10;

/// A watch's subscription to the changes of its keys.
pub trait Subscription {
    /// Returns the revisions at which they may have changed. After any later change,
    /// [`Watches::wake`] must be called.
    fn candidates(&self) -> Candidates;
}

/// The watches of one etcd watch stream, each with its [`Subscription`].
#[derive(Debug)]
pub struct Watches<P> {
    watches: BTreeMap<i64, (Watch, P)>,
    /// The watches that may have events to send. The others cost nothing.
    awake: BTreeSet<i64>,
    /// The next id to try for a watch that does not specify one.
    free_id: i64,
    /// The watch that was served last.
    last_served: i64,
    /// Queued responses, whose headers have only a revision. Holds at most those of one step or
    /// request.
    ready: VecDeque<pb::WatchResponse>,
    /// The revision of a pending progress request. No watch advances past it until the notification
    /// is sent.
    progress: Option<Revision>,
}

#[derive(Debug)]
struct Watch {
    keys: KeyRange,
    topic: Topic,
    request: pb::WatchCreateRequest,
    next: Revision,
    /// Whether the watch was sent no event since the last periodic progress notification.
    is_quiet: bool,
}

/// How much work a step may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// As much as a thread that also renews sessions can spare.
    Light,
    /// It may catch up with the history.
    Heavy,
}

/// What a stream does next.
#[derive(Debug, PartialEq)]
pub enum Step {
    /// Send this response, after completing its header.
    Send(pb::WatchResponse),
    /// Nothing to send yet: call `step` again.
    Again,
    /// Wait for a newer revision, or a request.
    Idle,
}

/// Returns the key range that a request watches.
#[must_use]
pub fn keys(request: &pb::WatchCreateRequest) -> KeyRange {
    let key = if request.key.is_empty() { "\0".into() } else { request.key.clone() };
    request::keys(key, request.range_end.clone())
}

fn notice(watch_id: i64, revision: Revision) -> pb::WatchResponse {
    let header = Some(pb::ResponseHeader { revision: number(revision), ..Default::default() });
    pb::WatchResponse { header, watch_id, ..Default::default() }
}

fn compacted(id: i64, keys: &KeyRange, state: &State) -> pb::WatchResponse {
    let compact_revision = number(oldest_start_in(state, keys));
    pb::WatchResponse { canceled: true, compact_revision, ..notice(id, state.revision()) }
}

impl<P> Default for Watches<P> {
    fn default() -> Self {
        Self {
            watches: BTreeMap::new(),
            awake: BTreeSet::new(),
            free_id: 0,
            last_served: 0,
            ready: VecDeque::new(),
            progress: None,
        }
    }
}

impl<P: Subscription> Watches<P> {
    /// Returns whether the next request may be read. This is backpressure: a client that does not
    /// read must not make responses pile up.
    #[must_use]
    pub fn takes_requests(&self) -> bool {
        self.ready.is_empty()
    }

    /// Starts a watch, or queues a rejection if `permit` is an error or the request is invalid.
    /// `permit` subscribes a watch id to a topic.
    pub fn create(
        &mut self,
        request: pb::WatchCreateRequest,
        permit: Result<impl FnOnce(Topic, i64) -> P, String>,
        state: &State,
    ) {
        let (keys, now) = (keys(&request), state.revision());
        let permit = permit.and_then(|permit| match &keys {
            KeyRange::Bounds { start, end, .. } if !end.is_empty() && start >= end => {
                Err("mvcc: watcher range is empty".into())
            }
            _ if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) => {
                Err("mvcc: duplicate watch ID provided on the WatchStream".into())
            }
            _ => Ok(permit),
        });
        let subscribe = match permit {
            Ok(subscribe) => subscribe,
            Err(cancel_reason) => {
                let refusal = notice(NO_ID, now);
                let refusal =
                    pb::WatchResponse { created: true, canceled: true, cancel_reason, ..refusal };
                return self.ready.push_back(refusal);
            }
        };
        let id = if request.watch_id == 0 { self.take_id() } else { request.watch_id };
        self.ready.push_back(pb::WatchResponse { created: true, ..notice(id, now) });
        let next = match request.start_revision {
            0 => now.next(),
            start => Revision(u64::try_from(start).unwrap_or(0)),
        };
        // If the history has lost that revision, the first step decides whether the watch has missed anything.
        if is_compacted(state, next) {
            return self.ready.push_back(compacted(id, &keys, state));
        }
        let topic = Topic::of_range(keys.clone());
        let subscription = subscribe(topic.clone(), id);
        if next <= subscription.candidates().through {
            self.awake.insert(id);
        }
        self.watches
            .insert(id, (Watch { keys, topic, request, next, is_quiet: true }, subscription));
        if self.progress.take().is_some() {
            self.request_progress(state);
        }
    }

    /// Notes that these watches have new changes.
    pub fn wake(&mut self, ids: impl IntoIterator<Item = i64>) {
        self.awake.extend(ids.into_iter().filter(|id| self.watches.contains_key(id)));
    }

    fn remove(&mut self, id: i64) -> bool {
        self.awake.remove(&id);
        self.watches.remove(&id).is_some()
    }

    fn take_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.free_id) {
            self.free_id += 1;
        }
        self.free_id += 1;
        self.free_id - 1
    }

    /// Cancels the watch with this id, if it exists.
    pub fn cancel(&mut self, id: i64, cancel_reason: String, state: &State) {
        if self.remove(id) {
            let notice = notice(id, state.revision());
            self.ready.push_back(pb::WatchResponse { canceled: true, cancel_reason, ..notice });
        }
    }

    /// Requests a progress notification, sent once every watch has caught up to the current
    /// revision. Ignored while a watch starts at a future revision, because its client would resume
    /// before that start.
    pub fn request_progress(&mut self, state: &State) {
        if self.watches.values().all(|(it, _)| it.next <= state.revision().next()) {
            self.progress.get_or_insert(state.revision());
            // That revision may not have been dispatched yet.
            self.awake.extend(self.watches.keys());
        }
    }

    /// Queues periodic progress notifications for the idle watches that set `progress_notify`.
    pub fn notify_progress(&mut self, state: &State) {
        for (id, (watch, subscription)) in &mut self.watches {
            if !watch.request.progress_notify {
                continue;
            }
            watch.skip(&subscription.candidates(), state.revision());
            let through = Revision(watch.next.get().saturating_sub(1));
            let was_quiet = std::mem::replace(&mut watch.is_quiet, true);
            if was_quiet && (1..=state.revision().get()).contains(&through.get()) {
                self.ready.push_back(notice(*id, through));
            }
        }
    }

    /// Iterates over each watch's id and key range.
    pub fn all(&self) -> impl Iterator<Item = (i64, &KeyRange)> {
        self.watches.iter().map(|(id, (watch, _))| (*id, &watch.keys))
    }

    /// Returns the stream's next action. Revisions after `due` are left for a later step, even if
    /// the state has reached them, and so are events unless their size `fits`.
    ///
    /// Returns `None` if a watch must catch up, which exceeds the `effort`.
    pub fn step_within(
        &mut self,
        state: &State,
        due: Revision,
        effort: Effort,
        mut fits: impl FnMut(usize) -> bool,
    ) -> Option<Step> {
        let (through, mut scanned) = (self.progress.unwrap_or(due).min(state.revision()), 0);
        while self.ready.is_empty() && scanned < SCANNED_MAX {
            let later = self.awake.range((Bound::Excluded(self.last_served), Bound::Unbounded));
            let mut in_turn = later.chain(self.awake.range(..=self.last_served));
            let Some(&id) = in_turn.find(|id| self.watches[id].0.next <= through) else {
                let progress = self.progress.take().map(|revision| notice(NO_ID, revision));
                return Some(progress.map_or(Step::Idle, Step::Send));
            };
            let (watch, subscription) = self.watches.get_mut(&id).expect("an awake watch exists");
            let (candidates, first) = (subscription.candidates(), first_retained(state));
            watch.skip(&candidates, through);
            if effort == Effort::Light
                && !candidates.is_light(state, &watch.topic, watch.next, through)
            {
                return None;
            }
            if watch.next <= through && watch.next < state.history().oldest() {
                if !missed_nothing(state, [watch.keys.clone()], watch.next) {
                    let response = compacted(id, &watch.keys, state);
                    self.remove(id);
                    return Some(Step::Send(response));
                }
                if watch.next < first {
                    watch.next = first;
                    return Some(Step::Again);
                }
            }
            let before = (watch.next, watch.is_quiet);
            let ready = watch.advance(id, state, (&candidates, through), &mut scanned);
            if !fits(ready.iter().map(pb::WatchResponse::encoded_len).sum()) {
                (watch.next, watch.is_quiet) = before;
                return Some(Step::Again);
            }
            if watch.next > through.max(candidates.through) {
                self.awake.remove(&id);
            }
            (self.ready, self.last_served) = (ready, id);
        }
        Some(self.ready.pop_front().map_or(Step::Again, Step::Send))
    }
}

impl Watch {
    /// Passes the revisions up to `through` that precede the next candidate.
    fn skip(&mut self, candidates: &Candidates, through: Revision) {
        self.next = self.next.max(candidates.first_from(self.next).min(through.next()));
    }

    /// Advances towards `through`, and returns the resulting responses.
    fn advance(
        &mut self,
        id: i64,
        state: &State,
        (candidates, through): (&Candidates, Revision),
        scanned: &mut usize,
    ) -> VecDeque<pb::WatchResponse> {
        let (mut events, mut bytes) = (Vec::new(), 0);
        for event in candidates.events(state, self.next, through) {
            let (before, changes) = (events.len(), self.topic.changes(state, event));
            events.extend(changes.filter_map(|it| self.event(it, event.revision, state)));
            let added: usize = events[before..].iter().map(mvccpb::Event::encoded_len).sum();
            if before > 0 && bytes + added > RESPONSE_BYTES {
                events.truncate(before);
                break;
            }
            (self.next, bytes) = (event.revision.next(), bytes + added);
            *scanned += event.changes.len().max(1);
            if *scanned >= SCANNED_MAX {
                break;
            }
        }
        self.skip(candidates, through);
        self.is_quiet &= events.is_empty();
        let empty = notice(id, Revision(self.next.get() - 1));
        let (mut responses, mut bytes) = (VecDeque::<pb::WatchResponse>::new(), 0);
        for event in events {
            bytes += event.encoded_len();
            match responses.back_mut() {
                Some(last) if !self.request.fragment || bytes <= WRITE_BYTES_DEFAULT => {
                    last.events.push(event)
                }
                last => {
                    last.into_iter().for_each(|it| it.fragment = true);
                    bytes = event.encoded_len();
                    responses.push_back(pb::WatchResponse { events: vec![event], ..empty.clone() });
                }
            }
        }
        responses
    }

    fn event(&self, change: &Change, revision: Revision, state: &State) -> Option<mvccpb::Event> {
        let (kind, filter) = match change.current {
            Some(_) => (EventType::Put, FilterType::Noput),
            None => (EventType::Delete, FilterType::Nodelete),
        };
        if !self.keys.contains(&change.key) || self.request.filters.contains(&filter.into()) {
            return None;
        }
        let shown = |record| response::key_value(key_value(state, &change.key, record));
        let deleted = || {
            let (key, mod_revision) = (change.key.bytes.clone(), number(revision));
            mvccpb::KeyValue { key, mod_revision, ..Default::default() }
        };
        Some(mvccpb::Event {
            r#type: kind.into(),
            kv: Some(change.current.as_deref().map_or_else(deleted, shown)),
            prev_kv: change.previous.as_deref().filter(|_| self.request.prev_kv).map(shown),
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        ClusterId, Command, Identity, Key, Operation, Record, RestoreEpoch, Stamp, Transaction,
        apply,
    };

    use super::*;

    impl Subscription for () {
        fn candidates(&self) -> Candidates {
            Candidates::default()
        }
    }

    impl Watches<()> {
        /// Steps without an index.
        pub(crate) fn step(&mut self, state: &State, due: Revision) -> Step {
            self.awake.extend(self.watches.keys());
            self.step_within(state, due, Effort::Heavy, |_| true).unwrap()
        }
    }

    fn put(state: &mut State, keys: &[&'static str], bytes: usize) {
        let record = Record::Entry(vec![0; bytes].into());
        let put = |key: &&'static str| Operation::Put {
            key: Key::entry(*key),
            record: record.clone(),
            return_previous: false,
        };
        let transaction =
            Transaction { success: keys.iter().map(put).collect(), ..Transaction::default() };
        apply(state, Stamp::at(0), &Command::Transaction(transaction)).outcome.result.unwrap();
    }

    fn watch(watches: &mut Watches<()>, state: &State, start_revision: i64, fragment: bool) {
        let (key, range_end) = ("a".into(), "c".into());
        let request = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            fragment,
            ..Default::default()
        };
        watches.create(request, Ok(|_, _| ()), state);
    }

    /// Of each response: `ID@REVISION:EVENTS`, with a `+` if it is continued.
    fn drain(watches: &mut Watches<()>, state: &State) -> String {
        let mut all = Vec::new();
        while let Step::Send(it) = watches.step(state, state.revision()) {
            let more = if it.fragment { "+" } else { "" };
            all.push(format!(
                "{}@{}:{}{more}",
                it.watch_id,
                it.header.unwrap().revision,
                it.events.len()
            ));
        }
        all.join(" ")
    }

    fn state() -> State {
        State::new(Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(0) })
    }

    #[test]
    fn events_that_do_not_fit_come_later_in_the_same_order() {
        let (mut state, mut watches) = (state(), Watches::default());
        watch(&mut watches, &state, 0, false);
        watch(&mut watches, &state, 0, false);
        drain(&mut watches, &state);
        put(&mut state, &["a"], 1_000);
        let step = watches.step_within(&state, state.revision(), Effort::Light, |it| it < 1_000);
        assert_eq!(step, Some(Step::Again));
        assert_eq!(drain(&mut watches, &state), "1@1:1 0@1:1");
    }

    #[test]
    fn requested_progress_follows_all_earlier_events_and_precedes_later_ones() {
        let (mut state, mut watches) = (state(), Watches::default());
        for key in ["a", "z"] {
            put(&mut state, &[key], 1);
        }
        for start in [1, 3] {
            watch(&mut watches, &state, start, false);
        }
        watches.request_progress(&state);
        for key in ["a", "b"] {
            put(&mut state, &[key], 1);
        }
        assert_eq!(drain(&mut watches, &state), "0@2:0 1@2:0 0@2:1 -1@2:0 1@4:2 0@4:2");
        watch(&mut watches, &state, 6, false);
        watches.request_progress(&state);
        assert_eq!(drain(&mut watches, &state), "2@4:0", "none before the start of a watch");
    }

    #[test]
    fn a_revision_is_split_only_for_a_watch_that_takes_fragments() {
        let (mut state, mut watches) = (state(), Watches::default());
        put(&mut state, &["a", "aa", "b"], 700_000);
        put(&mut state, &["a"], 1);
        for fragment in [false, true] {
            watch(&mut watches, &state, 1, fragment);
        }
        assert_eq!(drain(&mut watches, &state), "0@2:0 1@2:0 1@1:2+ 1@1:1 0@1:3 1@2:1 0@2:1");
    }
}
