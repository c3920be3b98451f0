//! A response body, which may stream for days. It charges its bytes to the response memory budget,
//! and contains panics to its call.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use quorate_control::activity::{PanicPlace, Panics, panic_message};

use crate::rpc::{response_memory::Share, status::panicked};

/// Wraps a response body with memory accounting and panic handling.
pub(crate) struct ServedBody {
    body: Body,
    panics: Panics,
    panicked: bool,
    share: Share,
}

impl ServedBody {
    pub(crate) fn new(body: Body, panics: Panics, share: Share) -> Self {
        Self { body, panics, panicked: false, share }
    }
}

impl http_body::Body for ServedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.panicked {
            return Poll::Ready(None);
        }
        let polled =
            catch_unwind(AssertUnwindSafe(|| Pin::new(&mut self.body).poll_frame(context)));
        let charge = |frame: Frame<Bytes>| frame.map_data(|data| self.share.charge(data));
        polled.map(|polled| polled.map_ok(charge)).unwrap_or_else(|panic| {
            self.panicked = true;
            self.panics.caught(PanicPlace::Call, panic_message(&*panic));
            let mut trailers = HeaderMap::new();
            // Cannot fail: the message is plain ASCII.
            let _ = panicked().add_header(&mut trailers);
            Poll::Ready(Some(Ok(Frame::trailers(trailers))))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.panicked || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
