//! `network send`, `request` and `failed`: messages from outside a network.

mod failed;
mod retry;
mod send;
mod waiting;

use std::time::Duration;

use anyhow::Result;
use quorate_core::Name;
use quorate_worker::{Caller, CallerError, CallerOptions, RequestError};
use serde::Serialize;

pub(super) use self::{failed::failed, send::send};
use super::Context;
use super::input;
use crate::{
    args::NetworkRequest,
    failure::{Exit, Failure},
};

async fn caller(context: &Context, network: &Name, process: &Name) -> Result<Caller> {
    let client = context.client()?;
    Caller::new(&client, network, process, CallerOptions::default()).await.map_err(|error| {
        match error {
            CallerError::Cluster(error) => context.explain(&error),
            other => Failure::new(Exit::NotFound, other.to_string())
                .hint(format!("`quorate network get {network}` lists its processes"))
                .into(),
        }
    })
}

#[derive(Serialize)]
struct AnswerRow<'a> {
    answer: &'a str,
}

/// Sends one message and prints its response.
pub(super) async fn request(context: &Context, args: NetworkRequest) -> Result<()> {
    let NetworkRequest { network, process, data, key } = args;
    let caller = caller(context, &network, &process).await?;
    let within: Duration = context.global.timeout();
    let answer = caller
        .request(key, data, within)
        .await
        .map_err(|error| explain(&error, &caller, &network))?;
    if context.output.is_json() {
        let answer = String::from_utf8_lossy(&answer);
        return context.output.one("", &AnswerRow { answer: &answer });
    }
    context.output.value(&answer)
}

fn explain(error: &RequestError, caller: &Caller, network: &Name) -> anyhow::Error {
    let failure = match error {
        RequestError::TimedOut(_) => {
            Failure::new(Exit::Unknown, error.to_string()).hint(caller.link_error().unwrap_or_else(
                || format!("`quorate network top {network}` shows what it waits for"),
            ))
        }
        RequestError::OutcomeUnknown => Failure::new(Exit::Unknown, error.to_string()),
        RequestError::Failed(_) => Failure::rejected(error.to_string())
            .hint(format!("`quorate network failed {network}` shows the message")),
        _ => Failure::rejected(error.to_string()),
    };
    failure.into()
}
