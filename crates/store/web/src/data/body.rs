//! Receives the JSON body of a call, within a memory budget shared by all such bodies.

use axum::body::Body;
use futures::StreamExt as _;
use http_body::Body as _;
use quorate_grpc::{
    identity::Identity,
    metrics::HasShedding as _,
    service::Context,
    service::call::{
        decoding::Decoding,
        request_memory::{Pool, Reservation, STALL_MAX, too_slow},
    },
};
use quorate_proto::{ErrorDetails, Reason};
use tokio::time::timeout;
use tonic::Status;

use super::LARGE;

/// A body is in memory as text and as an encoded message.
const COPIES: usize = 2;

/// Reads request bodies under a size limit and a shared memory budget.
#[derive(Clone)]
pub(super) struct Bodies {
    memory: Pool,
    bytes_max: usize,
    /// Bounds what converting a body may allocate.
    pub(super) decoding: Decoding,
}

impl Bodies {
    /// Creates the budgets for bodies of at most `bytes_max` bytes.
    pub(super) fn new(context: &Context, bytes_max: usize) -> Self {
        let memory = Pool::new(bytes_max, context.metrics.shedding());
        Self { memory, bytes_max, decoding: context.decoding.clone() }
    }

    /// Reads a body and converts it. Also returns its memory reservation. A large body is converted
    /// on a blocking thread, so that it does not delay heartbeats.
    pub(super) async fn convert<T: Send + 'static>(
        &self,
        body: Body,
        caller: &Identity,
        convert: impl FnOnce(&[u8], &Identity) -> Result<T, Status> + Send + 'static,
    ) -> Result<(T, Option<Reservation>), Status> {
        let (text, reservation) = self.receive(body, caller).await?;
        if text.len() <= LARGE {
            return Ok((convert(&text, caller)?, reservation));
        }
        // The thread owns the reservation, so the memory stays reserved if the caller is cancelled.
        let caller = caller.clone();
        let converting =
            tokio::task::spawn_blocking(move || Ok((convert(&text, &caller)?, reservation)));
        converting.await.map_err(|error| Status::internal(error.to_string()))?
    }

    /// Reads a body and reserves memory for it. A shed body is still read to its end, or the client
    /// might never see the response.
    pub(super) async fn receive(
        &self,
        body: Body,
        caller: &Identity,
    ) -> Result<(Vec<u8>, Option<Reservation>), Status> {
        let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        let (mut pieces, mut received, mut reserved) = (body.into_data_stream(), 0, 0);
        let mut kept = Ok((Vec::new(), None));
        while let Some(piece) = timeout(STALL_MAX, pieces.next()).await.map_err(|_| too_slow())? {
            let piece = piece.map_err(|_| self.too_large())?;
            received += piece.len();
            if received > self.bytes_max {
                return Err(self.too_large());
            }
            kept = kept.and_then(|(mut bytes, mut reservation)| {
                if received > reserved {
                    // The reservation of a chunked body doubles as it grows.
                    reserved = received.max(announced).max(2 * reserved).min(self.bytes_max);
                    drop(reservation);
                    reservation = self.memory.reserve(caller, COPIES * reserved)?;
                    bytes.reserve_exact(reserved - bytes.len());
                }
                bytes.extend_from_slice(&piece);
                Ok((bytes, reservation))
            });
        }
        kept
    }

    fn too_large(&self) -> Status {
        let message = format!("the request exceeds {} bytes, or was interrupted", self.bytes_max);
        ErrorDetails::new(Reason::LimitExceeded, message).into()
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use quorate_grpc::metrics::Metrics;

    #[tokio::test]
    async fn bodies_share_memory_whether_or_not_they_announce_their_length() {
        let bytes_max = 8 << 20;
        let metrics = Metrics::new();
        let decoding = Decoding::new(&Default::default(), None, metrics.shedding());
        let bodies =
            Bodies { memory: Pool::new(bytes_max, metrics.shedding()), bytes_max, decoding };
        let receive = async |body| bodies.receive(body, &Identity::default()).await;
        let chunked = |mebibytes| {
            let pieces = std::iter::repeat_n(vec![b' '; 1 << 20], mebibytes);
            Body::from_stream(futures::stream::iter(pieces).map(Ok::<_, !>))
        };
        let first = receive(chunked(8)).await.unwrap();
        assert_eq!(first.0.len(), bytes_max);
        for body in [chunked(8), Body::from(vec![b' '; bytes_max])] {
            assert_eq!(receive(body).await.unwrap_err().code(), Code::ResourceExhausted);
        }
        drop(first);
        assert!(receive(chunked(8)).await.is_ok());
        assert_eq!(receive(chunked(9)).await.unwrap_err().code(), Code::InvalidArgument);
    }
}
