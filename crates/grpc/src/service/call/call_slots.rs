//! Slots that limit the concurrent calls on one connection.
//!
//! At HTTP/2's own stream limit, a client silently queues further calls until their deadlines. So a
//! connection accepts twice as many streams as it has slots. An excess call waits here, and is
//! rejected with an error that names the limit if no slot frees up soon. etcd's clients do not
//! retry that error, so their short calls wait until their deadlines.

use std::{sync::Arc, time::Duration};

use quorate_proto::{ErrorDetails, Reason};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use tonic::{Code, Status};

/// How long a call waits for a slot. Unary calls are short and streams never end, so waiting longer
/// does not help.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(500);

/// The call slots of one connection. Clones share them.
#[derive(Debug, Clone)]
pub struct CallSlots {
    places: Arc<Semaphore>,
    max: u32,
}

impl CallSlots {
    /// Creates slots for `max` concurrent calls.
    pub(crate) fn new(max: u32) -> Self {
        let places = usize::try_from(max).unwrap_or(Semaphore::MAX_PERMITS);
        Self { places: Arc::new(Semaphore::new(places)), max }
    }

    /// Returns the HTTP/2 stream limit for `max` slots. It is higher, so that an excess call gets a
    /// response.
    pub fn streams(max: u32) -> u32 {
        max.saturating_mul(2)
    }

    /// Acquires a slot, which is released when the permit is dropped.
    ///
    /// # Errors
    /// Fails with `LIMIT_EXCEEDED` if no slot frees up in time.
    pub(crate) async fn enter(&self, until: Instant) -> Result<OwnedSemaphorePermit, Status> {
        if let Ok(place) = self.places.clone().try_acquire_owned() {
            return Ok(place);
        }
        match timeout_at(until, self.places.clone().acquire_owned()).await {
            Ok(Ok(place)) => Ok(place),
            _ => Err(self.full()),
        }
    }

    fn full(&self) -> Status {
        let Self { max, .. } = self;
        let message = format!(
            "this connection already has the maximum of {max} concurrent calls: use another one"
        );
        ErrorDetails::new(Reason::LimitExceeded, message)
            .with_code(Code::ResourceExhausted)
            .with_field("", format!("limits.connection_streams_max = {max}"))
            .into()
    }
}
