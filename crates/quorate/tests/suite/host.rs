//! Code that services commonly contain, and that must still compile once they depend on `quorate`.
//!
//! The compiler considers the trait implementations of all crates below this one, also those of private types. One for
//! an associated type, such as `impl From<Record> for <Config as Types>::Vote`, counts as one for any type, and
//! conflicts with the blanket conversions here. A second implementation for a standard type can make inference ambiguous.

use std::error::Error;

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::put,
};
use quorate::Client;

/// The error type that axum recommends for handlers that use anyhow.
struct AppError(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for AppError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        (StatusCode::INTERNAL_SERVER_ERROR, self.0.to_string()).into_response()
    }
}

/// The same for a gRPC service, without anyhow.
struct RpcError(Box<dyn Error + Send + Sync>);

impl<E: Error + Send + Sync + 'static> From<E> for RpcError {
    fn from(error: E) -> Self {
        Self(Box::new(error))
    }
}

impl From<RpcError> for tonic::Status {
    fn from(error: RpcError) -> Self {
        Self::from_error(error.0)
    }
}

/// A newtype that accepts any text.
struct OrderKey(String);

impl<T: AsRef<str>> From<T> for OrderKey {
    fn from(id: T) -> Self {
        Self(format!("orders/{}", id.as_ref()))
    }
}

async fn pay(State(client): State<Client>, Path(id): Path<String>) -> Result<(), AppError> {
    client.put(OrderKey::from(id).0, "paid").await?;
    Ok(())
}

struct Orders(Client);

#[tonic::async_trait]
trait OrderService: Send + Sync {
    async fn pay(&self, id: tonic::Request<String>) -> tonic::Result<tonic::Response<()>>;
}

#[tonic::async_trait]
impl OrderService for Orders {
    async fn pay(&self, id: tonic::Request<String>) -> tonic::Result<tonic::Response<()>> {
        let key = OrderKey::from(id.into_inner());
        self.0.put(key.0, "paid").await.map_err(RpcError::from)?;
        Ok(tonic::Response::new(()))
    }
}

#[expect(dead_code, reason = "it only has to compile")]
async fn serve(listener: tokio::net::TcpListener) -> anyhow::Result<()> {
    let node = quorate::Node::builder("shop", "data").start().await?;
    let orders: Box<dyn OrderService> = Box::new(Orders(node.client().clone()));
    orders.pay(tonic::Request::new("17".to_owned())).await?;

    let app = Router::new().route("/orders/{id}", put(pay)).with_state(node.client().clone());
    tokio::spawn(axum::serve(listener, app).into_future()).await??;
    node.shutdown().await;
    Ok(())
}

#[test]
fn expressions_that_rely_on_a_single_implementation_are_inferred() {
    let count: usize = 3;
    assert!(count > 2_u16.into());
    assert_eq!(String::from("a") + &String::from("b"), "ab");
}
