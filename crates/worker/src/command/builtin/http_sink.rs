//! A sink that posts each message to a URL.
//!
//! `Message-Key` carries the message's key, and `Idempotency-Key` its id, which is the same for every redelivery.

use std::{sync::Arc, time::Duration};

use axum::http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use parking_lot::Mutex;
use quorate_http::{Endpoint, OptionsError, RequestOptions, Secret};
use tokio::time::Instant;

use super::{super::json, KEY_HEADER};
use crate::{
    message::{Message, MessageId},
    process::{Failure, Output, Process},
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// A process that sends each message as an HTTP POST. Each instance has a clone.
#[derive(Clone)]
pub(in super::super) struct HttpSink {
    endpoint: Arc<Endpoint>,
    /// The end of the server's `Retry-After` period, shared by all instances, and the failure to
    /// return until then.
    pause: Arc<Mutex<Option<(Instant, Failure)>>>,
    current: Option<MessageId>,
    /// How often the current message was rejected.
    rejections: u32,
}

impl HttpSink {
    pub(in super::super) fn new(
        url: &Secret,
        options: RequestOptions,
    ) -> Result<Self, OptionsError> {
        let endpoint = Arc::new(Endpoint::new(&url.read()?, options, TIMEOUT)?);
        Ok(Self { endpoint, pause: Arc::default(), current: None, rejections: 0 })
    }
}

impl Process for HttpSink {
    async fn handle(&mut self, message: &Message, _: &mut Output) -> Result<(), Failure> {
        // Sleeping here would count against the message's timeout, and could outlast the partition's lease.
        if let Some((_, failure)) = self.pause.lock().as_ref().filter(|it| Instant::now() < it.0) {
            return Err(failure.clone());
        }
        if self.current.take() != Some(message.id) {
            self.rejections = 0;
        }
        let Err(error) = self.endpoint.post(headers(message)?, message.data.clone()).await else {
            return Ok(());
        };
        if !error.should_retry(&mut self.rejections) {
            return Err(Failure::refuse(error));
        }
        self.current = Some(message.id);
        let Some(wait) = error.retry_after() else { return Err(Failure::retry(error)) };
        let failure = Failure::retry(format!("{error}, with Retry-After of {wait:?}"));
        let (until, mut pause) = (Instant::now() + wait, self.pause.lock());
        if pause.as_ref().is_none_or(|it| it.0 < until) {
            *pause = Some((until, failure.clone()));
        }
        Err(failure)
    }
}

fn headers(message: &Message) -> Result<HeaderMap, Failure> {
    let content_type = match str::from_utf8(&message.data) {
        Ok(text) if json::is_document(text) => "application/json",
        Ok(_) => "text/plain; charset=utf-8",
        Err(_) => "application/octet-stream",
    };
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert("idempotency-key", message.id.to_string().parse().map_err(Failure::refuse)?);
    if !message.key.is_empty() {
        let invalid = |_| Failure::refuse("a key with a control character cannot be a header");
        headers.insert(KEY_HEADER, HeaderValue::from_bytes(&message.key).map_err(invalid)?);
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use axum::{Router, http::StatusCode, routing::post};
    use serde_json::json;
    use tokio::net::TcpListener;

    use super::*;
    use crate::{
        message::Origin,
        process::FailureKind::{self, Final, Retry},
    };

    /// A sink whose server always responds alike, and the headers that the server received.
    async fn sink(
        status: StatusCode,
        retry_after: &'static str,
    ) -> (HttpSink, Arc<Mutex<Vec<HeaderMap>>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = json!(format!("http://{}", listener.local_addr().unwrap()));
        let received = Arc::new(Mutex::new(Vec::new()));
        let log = received.clone();
        let respond = move |headers: HeaderMap| async move {
            log.lock().push(headers);
            (status, [("retry-after", retry_after)])
        };
        tokio::spawn(axum::serve(listener, Router::new().route("/", post(respond))).into_future());
        let url = serde_json::from_value(url).unwrap();
        (HttpSink::new(&url, RequestOptions::default()).unwrap(), received)
    }

    async fn send(sink: &mut HttpSink, data: &'static [u8]) -> Result<(), FailureKind> {
        let (id, origin) = (MessageId(7), Origin::default());
        let message = Message { id, key: "k".into(), data: data.into(), origin, hops: 1 };
        sink.handle(&message, &mut Output::default()).await.map_err(|failure| failure.kind)
    }

    #[tokio::test]
    async fn a_post_has_the_key_the_id_and_a_content_type() {
        let (mut sink, received) = sink(StatusCode::OK, "0").await;
        for (data, kind) in [(&b"{}"[..], "/json"), (b"[info]", "/plain"), (b"\xff", "/octet")] {
            send(&mut sink, data).await.unwrap();
            let headers = received.lock().remove(0);
            assert!(headers[CONTENT_TYPE].to_str().unwrap().contains(kind), "{headers:?}");
            assert_eq!(headers[KEY_HEADER], "k");
            assert_eq!(headers["idempotency-key"], MessageId(7).to_string());
        }
    }

    #[tokio::test]
    async fn each_delivery_gets_five_attempts_at_a_conflict() {
        let (mut sink, _) = sink(StatusCode::CONFLICT, "0").await;
        for kind in [Retry, Retry, Retry, Retry, Final].repeat(2) {
            assert_eq!(send(&mut sink, b"").await, Err(kind));
        }
    }

    #[tokio::test]
    async fn retry_after_pauses_every_instance() {
        let (sink, received) = sink(StatusCode::TOO_MANY_REQUESTS, "600").await;
        for mut instance in [sink.clone(), sink] {
            assert_eq!(send(&mut instance, b"").await, Err(Retry));
        }
        assert_eq!(received.lock().len(), 1);
    }
}
