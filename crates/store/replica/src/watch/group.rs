//! Shares encoded messages among subscribers with the same `StreamFilter` (filter and options).
//!
//! Caught-up subscribers are all at the same revision, so one slice serves them all: the first
//! encodes it, and the others reuse its bytes. Invariants: slices are cached only while a group has
//! several subscribers, at most `SLICES_MAX` per group and `KEPT_BYTES_MAX` over all groups. A
//! slice depends only on the filter, the history and the roles of the filter's viewer, so it does not
//! matter which subscriber encoded it.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::{Mutex, MutexGuard};
use prometheus::IntCounter;
use prost::Message as _;
use quorate_core::{
    Kind, MemberId, Revision,
    internal::watch::{Candidates, Topic},
};
use quorate_proto::v1;
use quorate_storage::View;

use super::{
    pins::{Pin, Pins},
    scan::{Slice, StreamFilter, slice},
};

const SLICES_MAX: usize = 4;
const KEPT_BYTES_MAX: usize = 64 << 20;

/// All groups of a coordinator. A clone is a handle.
#[derive(Debug, Clone)]
pub struct Groups(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    member: MemberId,
    encoded: IntCounter,
    kept_bytes: AtomicUsize,
    pins: Pins,
    groups: Mutex<HashMap<Vec<u8>, Arc<Group>>>,
}

#[derive(Debug)]
struct Group {
    stream_filter: StreamFilter,
    topic: Topic,
    shared: Mutex<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    group_handles: usize,
    slices: VecDeque<Slice>,
}

/// A subscriber's membership in its group. Dropping it leaves the group.
#[derive(Debug)]
pub struct GroupHandle {
    groups: Groups,
    group: Arc<Group>,
}

impl Groups {
    /// Creates an empty set of groups. `encoded` counts the messages that are encoded.
    pub fn new(member: MemberId, encoded: IntCounter) -> Self {
        Self(Arc::new(Inner {
            member,
            encoded,
            kept_bytes: AtomicUsize::new(0),
            pins: Pins::default(),
            groups: Mutex::default(),
        }))
    }

    /// Joins the group of subscribers with an equal filter, creating it if necessary.
    pub fn join(&self, stream_filter: StreamFilter) -> GroupHandle {
        let mut groups = self.0.groups.lock();
        let group = groups.entry(name(&stream_filter)).or_insert_with(|| {
            let topic = stream_filter.selection.topic();
            Arc::new(Group { stream_filter, topic, shared: Mutex::default() })
        });
        group.shared.lock().group_handles += 1;
        GroupHandle { groups: self.clone(), group: Arc::clone(group) }
    }

    fn leave(&self, group: &Group) {
        let mut groups = self.0.groups.lock();
        let mut shared = group.shared.lock();
        shared.group_handles -= 1;
        if shared.group_handles <= 1 {
            self.forget(&mut shared);
        }
        if shared.group_handles == 0 {
            groups.remove(&name(&group.stream_filter));
        }
    }

    fn forget(&self, shared: &mut Shared) {
        for slice in shared.slices.drain(..) {
            self.0.kept_bytes.fetch_sub(weight(&slice), Ordering::Relaxed);
        }
    }

    fn keep(&self, shared: &mut Shared, slice: &Slice) {
        let newer = shared.slices.back().is_none_or(|last| last.from < slice.from);
        let bytes = weight(slice);
        let room = self.0.kept_bytes.load(Ordering::Relaxed) + bytes <= KEPT_BYTES_MAX;
        if shared.group_handles < 2 || !newer || !room {
            return;
        }

        if shared.slices.len() == SLICES_MAX
            && let Some(oldest) = shared.slices.pop_front()
        {
            self.0.kept_bytes.fetch_sub(weight(&oldest), Ordering::Relaxed);
        }
        self.0.kept_bytes.fetch_add(bytes, Ordering::Relaxed);
        shared.slices.push_back(slice.clone());
        debug_assert!(shared.slices.len() <= SLICES_MAX, "a group's cache is bounded");
    }

    #[cfg(test)]
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.0.groups.lock().len(), self.0.kept_bytes.load(Ordering::Relaxed))
    }
}

impl GroupHandle {
    /// Returns this subscriber's filter and options.
    pub(super) fn stream_filter(&self) -> &StreamFilter {
        &self.group.stream_filter
    }

    pub(super) fn topic(&self) -> &Topic {
        &self.group.topic
    }

    /// Returns whether it is little work to continue at revision `next`, maybe because another subscriber has done it.
    pub(super) fn is_light(&self, next: Revision, candidates: &Candidates, view: &View) -> bool {
        let from = candidates.first_from(next);
        let is_shared = from >= view.state.history().oldest()
            && self.shared_slice(&self.group.shared.lock(), from, view).is_some();
        is_shared || candidates.is_light(&view.state, self.topic(), from, candidates.through)
    }

    /// Pins the newest view for a snapshot.
    pub(super) fn pin(&self, view: Arc<View>) -> Pin {
        self.groups.0.pins.pin(view)
    }

    /// Returns the id of the sending coordinator.
    pub(super) fn member(&self) -> MemberId {
        self.groups.0.member
    }

    /// Returns the slice that starts at revision `from`, which must be in the view's history. It
    /// may be one that another subscriber encoded from a newer view.
    pub(super) fn slice(&self, from: Revision, candidates: &Candidates, view: &View) -> Slice {
        let mut shared = self.group.shared.lock();
        if let Some(slice) = self.shared_slice(&shared, from, view) {
            return slice.clone();
        }

        // The other subscribers wait for a small slice, and reuse it. A large one must not block their threads.
        let encode = || slice(&self.group.stream_filter, (from, candidates), view, self.member());
        let slice = match candidates.is_light(&view.state, self.topic(), from, candidates.through) {
            true => encode(),
            false => MutexGuard::unlocked(&mut shared, encode),
        };
        self.groups.keep(&mut shared, &slice);
        if slice.frame.is_some() {
            self.groups.0.encoded.inc();
        }
        slice
    }

    fn shared_slice<'a>(
        &self,
        shared: &'a Shared,
        from: Revision,
        view: &View,
    ) -> Option<&'a Slice> {
        let is_unrestricted = self.group.stream_filter.selection.viewer().is_none();
        let found = shared.slices.iter().rev().find(|slice| slice.from == from);
        found.filter(|slice| is_unrestricted || slice.access_changed == view.state.access_changed())
    }
}

impl Drop for GroupHandle {
    fn drop(&mut self) {
        self.groups.leave(&self.group);
    }
}

/// Returns a group key that is equal only for equal filters.
fn name(stream_filter: &StreamFilter) -> Vec<u8> {
    let selection = &stream_filter.selection;
    let mut name = v1::WatchFilter::from(selection.filter().clone()).encode_to_vec();
    name.extend(Kind::ALL.map(|kind| u8::from(selection.related().contains(&kind))));
    name.push(stream_filter.with_previous.into());
    name.extend(stream_filter.event_bytes_max.to_be_bytes());
    let viewer = selection.viewer().map_or("", |viewer| viewer.as_str());
    let network = stream_filter.partitions_of.as_ref().map_or("", |network| network.as_str());
    for text in [viewer, network] {
        name.extend(text.bytes().chain(text.len().to_be_bytes()));
    }
    name
}

fn weight(slice: &Slice) -> usize {
    slice.frame.as_ref().map_or(0, |frame| frame.bytes.len())
}
