//! Receives the JSON body of a call, within a memory budget shared by all such bodies.

use axum::{body::Body, extract::Request};
use futures::StreamExt as _;
use http_body::Body as _;
use quorate_grpc::{
    identity::Identity,
    service::call::request_memory::{Pool, Reservation, STALL_MAX, too_slow},
};
use quorate_proto::{ConvertError, ErrorDetails, Reason};
use serde_json::{Map, Value};
use tokio::time::timeout;
use tonic::Status;

/// A body is in memory as text and as a tree of values.
const COPIES: usize = 2;

/// Reads request bodies under a size limit and a shared memory budget.
#[derive(Clone)]
pub(super) struct Bodies {
    pub(super) memory: Pool,
    pub(super) bytes_max: usize,
}

impl Bodies {
    /// Parses a request's JSON body. Also returns its memory reservation.
    pub(super) async fn json(
        &self,
        request: Request,
        caller: &Identity,
    ) -> Result<(Value, Option<Reservation>), Status> {
        let (bytes, reservation) = self.receive(request.into_body(), caller).await?;
        if bytes.iter().all(u8::is_ascii_whitespace) {
            return Ok((Map::new().into(), None));
        }
        let wrong = |error: serde_json::Error| {
            let rule = format!("must be a JSON object: {error}");
            ErrorDetails::from(ConvertError::new("body", rule))
        };
        Ok((serde_json::from_slice(&bytes).map_err(wrong)?, reservation))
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
    use quorate_grpc::metrics::HasShedding;
    use std::convert::Infallible;

    use tonic::Code;

    use super::*;
    use quorate_grpc::metrics::Metrics;

    #[tokio::test]
    async fn bodies_share_memory_whether_or_not_they_announce_their_length() {
        let bytes_max = 8 << 20;
        let bodies = Bodies { memory: Pool::new(bytes_max, Metrics::new().shedding()), bytes_max };
        let receive = async |body| bodies.receive(body, &Identity::default()).await;
        let chunked = |mebibytes| {
            let pieces = std::iter::repeat_n(vec![b' '; 1 << 20], mebibytes);
            Body::from_stream(futures::stream::iter(pieces).map(Ok::<_, Infallible>))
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
