//! What everybody saw, in the simulation's time: the material that invariants are checked on.
//!
//! Invariant: what is written here is what a program really saw, when it
//! saw it; nobody looks into a coordinator for it but the observer, which only copies what each
//! coordinator applied. Must not judge.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use quorate_core::{
    Epoch, Event, Filter, Key, Kind, LogIndex, MemberId, PartitionId, Record, Revision, SessionId,
    StateHash, Term,
};
use quorate_proto::convert::{ResumeToken, WatchEvent};
use tokio::time::Instant;

/// Time since the simulation began.
pub(crate) type At = Duration;

/// The story of one simulation. A clone is the same story.
#[derive(Clone)]
pub(crate) struct Story {
    began: Instant,
    /// The last result of [`Story::now`].
    last: Arc<Mutex<At>>,
    told: Arc<Mutex<Told>>,
    probes: Arc<Mutex<Vec<Probe>>>,
}

/// What was told so far.
#[derive(Default)]
pub(crate) struct Told {
    /// Calls, in the order in which they began.
    pub(crate) calls: Vec<CallStory>,
    /// What was applied, by revision.
    pub(crate) events: BTreeMap<Revision, Applied>,
    /// The state after each log entry that somebody was seen at.
    pub(crate) states: BTreeMap<LogIndex, (StateHash, MemberId)>,
    /// Who led in each term.
    pub(crate) leaders: BTreeMap<Term, MemberId>,
    /// What two coordinators told differently.
    pub(crate) disagreements: Vec<String>,
    /// What programs held, in the order in which they got it.
    pub(crate) beliefs: Vec<Belief>,
    /// Change streams, by their subscriber.
    pub(crate) streams: BTreeMap<usize, StreamStory>,
    /// The lists of views that were read.
    pub(crate) listings: Vec<Listing>,
    /// What kept programs from working.
    pub(crate) failures: Vec<String>,
}

/// A revision, and when the first coordinator had applied it.
pub(crate) struct Applied {
    pub(crate) event: Arc<Event>,
    pub(crate) at: At,
}

/// A call and its end.
#[derive(Debug, Clone)]
#[expect(dead_code, reason = "who called is for people to read")]
pub(crate) struct CallStory {
    pub(crate) program: usize,
    pub(crate) began: At,
    pub(crate) ended: At,
    pub(crate) asked: Asked,
    pub(crate) end: End,
}

/// What was asked for. Values are written once each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Asked {
    /// The value of a key.
    Read { key: Key },
    /// The value of a key, from the owner of its shard. The response's revision is that of the value.
    OwnerRead { key: Key },
    /// A key to have a value.
    Write { key: Key, value: Bytes },
    /// A key to have a value, if it has the expected one.
    Swap { key: Key, expected: Bytes, value: Bytes },
    /// A key to have a value, if the partition is owned in this epoch.
    Guarded { partition: PartitionId, epoch: Epoch, key: Key, value: Bytes },
}

/// How a call ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    /// With an answer as of a revision. `seen`: what a read saw. `swapped`: whether the condition
    /// of a swap held.
    Done { revision: Revision, seen: Option<Bytes>, swapped: bool },
    /// It was not applied and never will be.
    Refused,
    /// Nobody knows.
    Unknown,
}

/// Something that a program holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Claim {
    Session(SessionId),
    Partition(PartitionId, Epoch),
    /// A lock or a singleton, by its name.
    Lock(&'static str, Epoch),
}

/// A period in which the client library told a program that it holds something.
#[derive(Debug, Clone)]
pub(crate) struct Belief {
    pub(crate) program: usize,
    pub(crate) claim: Claim,
    pub(crate) from: At,
    /// The last [`Story::sample`] at which it held.
    pub(crate) until: At,
}

/// All rows of one view at a revision.
pub(crate) struct Listing {
    pub(crate) kind: Kind,
    pub(crate) revision: Revision,
    pub(crate) rows: Vec<Record>,
}

/// What a subscriber was told.
pub(crate) struct StreamStory {
    pub(crate) filter: Filter,
    /// Everything after it was asked for. None: from now, or from a snapshot.
    pub(crate) after: Option<Revision>,
    pub(crate) told: Vec<WatchEvent>,
    /// Where its next watch resumes.
    pub(crate) token: Option<ResumeToken>,
    /// The revision up to which its watch says that it has delivered everything.
    pub(crate) position: Revision,
}

/// Asks the client library whether a belief, by its index, still holds.
type Probe = (usize, Box<dyn Fn() -> bool + Send>);

impl Story {
    pub(crate) fn begin() -> Self {
        let (last, told, probes) = Default::default();
        Self { began: Instant::now(), last, told, probes }
    }

    /// The time since the beginning. It never returns the same time twice, so it also orders what
    /// happens within one simulated instant.
    pub(crate) fn now(&self) -> At {
        let mut last = self.last.lock();
        *last = self.began.elapsed().max(*last + Duration::from_nanos(1));
        *last
    }

    /// To be held for a moment only.
    pub(crate) fn told(&self) -> MutexGuard<'_, Told> {
        self.told.lock()
    }

    /// Records a call that begins now. Its outcome stays unknown if its program is killed.
    pub(crate) fn record<F: Future<Output = End>>(
        &self,
        program: usize,
        asked: Asked,
        call: F,
    ) -> impl Future<Output = End> + use<F> {
        let (story, began, calls) = (self.clone(), self.now(), &mut self.told().calls);
        let index = calls.len();
        calls.push(CallStory { program, began, ended: At::MAX, asked, end: End::Unknown });
        async move {
            let end = call.await;
            let call = &mut story.told().calls[index];
            (call.ended, call.end) = (story.now(), end.clone());
            end
        }
    }

    /// Records that a program holds something from now on, for as long as `is_held` says so.
    pub(crate) fn believe(
        &self,
        program: usize,
        claim: Claim,
        is_held: impl Fn() -> bool + Send + 'static,
    ) {
        if is_held() {
            let (from, index) = (self.now(), self.told().beliefs.len());
            self.told().beliefs.push(Belief { program, claim, from, until: from });
            self.probes.lock().push((index, Box::new(is_held)));
            self.sample();
        }
    }

    /// Asks every holder whether it still holds what it had, even one that is paused: that is what
    /// it would be told if it woke up now. A violation can begin only with a new belief or a new
    /// revision, so samples at these instants miss none.
    pub(crate) fn sample(&self) {
        let (now, mut told) = (self.now(), self.told());
        self.probes.lock().retain(|(index, is_held)| {
            let holds = is_held();
            if holds {
                told.beliefs[*index].until = now;
            }
            holds
        });
    }

    /// Changes the story of a subscriber that has begun.
    pub(crate) fn stream<T>(&self, number: usize, change: impl FnOnce(&mut StreamStory) -> T) -> T {
        change(self.told().streams.get_mut(&number).expect("the subscriber has begun"))
    }

    /// Records something that keeps a program from working.
    pub(crate) fn fail(&self, what: String) {
        self.told().failures.push(what);
    }
}

impl StreamStory {
    pub(crate) fn new(filter: Filter, after: Option<Revision>) -> Self {
        Self { filter, after, told: Vec::new(), token: None, position: Revision(0) }
    }

    pub(crate) fn is_of_views(&self) -> bool {
        self.filter.kinds.iter().any(|it| it.is_view())
    }
}

impl fmt::Display for Belief {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { program, claim, from, until } = self;
        write!(f, "program {program} held ")?;
        match claim {
            Claim::Session(id) => write!(f, "session {id}"),
            Claim::Partition(id, epoch) => write!(f, "{id} in epoch {epoch}"),
            Claim::Lock(name, epoch) => write!(f, "{name} in epoch {epoch}"),
        }?;
        write!(f, " from {from:?} until {until:?}")
    }
}

impl Asked {
    pub(crate) const fn key(&self) -> &Key {
        match self {
            Self::Read { key }
            | Self::Write { key, .. }
            | Self::Swap { key, .. }
            | Self::OwnerRead { key }
            | Self::Guarded { key, .. } => key,
        }
    }

    /// What it writes, if it is applied.
    pub(crate) const fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Read { .. } | Self::OwnerRead { .. } => None,
            Self::Write { value, .. } | Self::Swap { value, .. } | Self::Guarded { value, .. } => {
                Some(value)
            }
        }
    }
}

/// The value of an entry.
pub(crate) fn entry(record: &Record) -> Option<Bytes> {
    match record {
        Record::Entry(entry) => Some(entry.value.clone()),
        _ => None,
    }
}
