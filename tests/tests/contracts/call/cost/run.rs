//! Runs the script against a simulated coordinator, and counts its work.

use std::{collections::BTreeMap, fmt, sync::LazyLock, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use quorate_core::{MemberId, internal::watch::visited};
use quorate_etcd_api::json::Method as EtcdMethod;
use quorate_testkit::{SimCluster, internal::Channel};
use regex::{Captures, Regex};
use serde_json::Value;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::Status;

use super::script::{Call, Mode, PATH, Repeat, Script, Step};
use crate::raw::{self, METHODS};

/// How long after a response the work still counts. The scheduler and the balancer react within this time.
const AFTERMATH: Duration = Duration::from_millis(83);
const CALL_TIME_MAX: Duration = Duration::from_secs(30);

static VARIABLE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\$([a-z_]+)").unwrap());
static BYTES: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"<([^<>]*)>").unwrap());

/// The visits that a call has caused.
#[derive(Clone, Copy)]
pub(super) struct Work {
    until_response: u64,
    pub(super) total: u64,
}

struct Run {
    channel: Channel,
    variables: BTreeMap<String, String>,
    background: JoinSet<Result<Bytes, Status>>,
    /// By line: the least work of all repetitions. Periodic passes share the thread, and fall into some of them.
    work: BTreeMap<usize, Work>,
    /// By line: the first failure.
    failures: BTreeMap<usize, String>,
}

/// Returns the work of each counted call, by its line.
pub(super) async fn measure(script: &Script, size: u32) -> BTreeMap<usize, Work> {
    // etcd's API is off by default.
    let cluster = SimCluster::serving_with(1, |config| config.etcd = true).await;
    let mut run = Run {
        channel: cluster.channel(MemberId(1)),
        variables: BTreeMap::new(),
        background: JoinSet::new(),
        work: BTreeMap::new(),
        failures: BTreeMap::new(),
    };

    for section in &script.sections {
        let times = match section.repeat {
            Repeat::Times(count) => count,
            Repeat::Scaled(count) => count * size,
        };
        for repetition in 0..times {
            run.variables.insert("n".to_owned(), repetition.to_string());
            for step in &section.steps {
                run.step(step).await;
            }
        }
    }

    let failures = run.failures.iter().map(|(line, failure)| format!("{PATH}:{line}: {failure}"));
    assert!(run.failures.is_empty(), "{}", failures.collect::<Vec<_>>().join("\n"));
    while let Some(ended) = run.background.try_join_next() {
        ended.unwrap().expect("a call in the background succeeds, or still waits");
    }
    run.background.shutdown().await;
    cluster.shutdown().await;
    run.work
}

pub(super) fn grpc_path(method: &str) -> String {
    let path = match method.strip_prefix("etcd/") {
        Some(path) => EtcdMethod::at(path).map(|method| method.path.to_owned()),
        None => METHODS.get(method).map(|method| method.grpc_path()),
    };
    path.unwrap_or_else(|| panic!("there is no method {method}"))
}

impl Run {
    async fn step(&mut self, step: &Step) {
        match step {
            Step::Wait(duration) => sleep(*duration).await,
            Step::Call(call) => {
                if let Err(failure) = self.call(call).await {
                    self.failures.entry(call.line).or_insert(failure);
                }
            }
        }
    }

    async fn call(&mut self, call: &Call) -> Result<(), String> {
        let path = grpc_path(&call.method);
        let message = encode(&call.method, &self.with_variables(&call.request))?;
        let channel = self.channel.clone();
        let sent = async move { raw::call(&channel, &path, message).await };
        if call.mode == Mode::Background {
            self.background.spawn(sent);
            return Ok(());
        }

        let before = visited();
        let response = timeout(CALL_TIME_MAX, sent).await.map_err(|_| "no response")?;
        if call.mode == Mode::Counted {
            let until_response = visited() - before;
            sleep(AFTERMATH).await;
            let total = visited() - before;
            let least = self.work.entry(call.line).or_insert(Work { until_response, total });
            least.until_response = until_response.min(least.until_response);
            least.total = total.min(least.total);
        }

        match (response, &call.refusal) {
            (Ok(response), None) => self.capture(call, &response),
            (Ok(_), Some(_)) => Err("it was not refused".to_owned()),
            (Err(status), Some(text)) if status.message().contains(text) => Ok(()),
            (Err(status), _) => Err(status.message().to_owned()),
        }
    }

    fn with_variables(&self, request: &str) -> String {
        let value = |found: &Captures<'_>| {
            self.variables.get(&found[1]).cloned().unwrap_or_else(|| found[0].to_owned())
        };
        VARIABLE.replace_all(request, value).into_owned()
    }

    fn capture(&mut self, call: &Call, response: &Bytes) -> Result<(), String> {
        if call.captures.is_empty() {
            return Ok(());
        }
        let response = decode(&call.method, response);
        for (name, pointer) in &call.captures {
            let text = match response.pointer(pointer) {
                Some(Value::String(text)) => text.clone(),
                Some(other) => other.to_string(),
                None => return Err(format!("there is no {pointer} in {response}")),
            };
            self.variables.insert(name.clone(), text);
        }
        Ok(())
    }
}

impl fmt::Display for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} until the response)", self.total, self.until_response)
    }
}

fn encode(method: &str, request: &str) -> Result<Vec<u8>, String> {
    let Some(path) = method.strip_prefix("etcd/") else {
        let request: Value = serde_json::from_str(request).map_err(|error| error.to_string())?;
        return METHODS.get(method).unwrap().request(&request).map_err(|error| error.to_string());
    };
    let request = BYTES.replace_all(request, |found: &Captures<'_>| STANDARD.encode(&found[1]));
    let messages = EtcdMethod::at(path).unwrap().requests(request.as_bytes());
    Ok(messages.map_err(|status| status.message().to_owned())?.remove(0))
}

fn decode(method: &str, response: &Bytes) -> Value {
    let json = match method.strip_prefix("etcd/") {
        Some(path) => EtcdMethod::at(path).unwrap().response(response.clone()).unwrap(),
        None => METHODS.get(method).unwrap().answer(response).unwrap().remove(0).json.into_bytes(),
    };
    serde_json::from_slice(&json).unwrap()
}
