//! What one call did and what it waited for, for the log of slow requests.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use quorate_core::KeyRange;
use tokio::time::Instant;

/// Something that a call spends time on.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Stage {
    /// Authentication, and the arrival of the request.
    Receive,
    /// A read index, and this member catching up with it.
    Quorum,
    /// A turn among the heavy reads.
    Queue,
    /// A write's queue, replication, fsync and apply.
    Commit,
    /// Memory for the response.
    Memory,
    /// Everything else: reading the state, planning, building the response.
    Work,
    /// A change that the caller has asked to wait for. This time does not make a call slow.
    Wait,
}

/// A handle to a call's record. The default records nothing.
#[derive(Debug, Clone, Default)]
pub struct Trace(Option<Arc<Mutex<Record>>>);

/// What is known of a call.
#[derive(Debug)]
pub(crate) struct Record {
    /// The first range that it names.
    pub(crate) range: Option<KeyRange>,
    pub(crate) request_bytes: usize,
    pub(crate) response_bytes: Option<usize>,
    pub(crate) is_scan: bool,
    /// By stage.
    pub(crate) spent: [Duration; 7],
    current: (Stage, Instant),
}

impl Trace {
    pub(crate) fn new(stage: Stage, began: Instant) -> Self {
        let (range, request_bytes, response_bytes, is_scan, spent) = Default::default();
        let record = Record {
            range,
            request_bytes,
            response_bytes,
            is_scan,
            spent,
            current: (stage, began),
        };
        Self(Some(Arc::new(Mutex::new(record))))
    }

    /// Reads or changes the record.
    pub(crate) fn with(&self, visit: impl FnOnce(&mut Record)) {
        if let Some(record) = &self.0 {
            visit(&mut record.lock());
        }
    }

    /// Ends the current stage, and begins another. A cancelled call stays in the stage that it had reached.
    pub(crate) fn enter(&self, stage: Stage) {
        self.with(|record| {
            let ((ended, since), now) = (record.current, Instant::now());
            record.spent[ended as usize] += now - since;
            record.is_scan |= matches!(stage, Stage::Queue);
            record.current = (stage, now);
        });
    }

    /// Records the call's range, unless it has one.
    pub(crate) fn touch(&self, range: impl FnOnce() -> Option<KeyRange>) {
        self.with(|record| record.range = record.range.take().or_else(range));
    }
}
