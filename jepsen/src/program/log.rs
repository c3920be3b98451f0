//! Parses the file to which programs append what they do, one JSON object per line.
//!
//! All processes append to the same file, so the order of its lines is their order in real time, however
//! late the harness reads them.

use std::{collections::HashMap, net::Ipv4Addr};

use quorate_core::{Epoch, MemberId};
use serde::Deserialize;
use serde_json::{Value, from_slice};

use crate::{
    history::{
        Event, Nanos, Process, Stamp, Step, What,
        program::{Function, LoggedAnswer, LoggedCall, LoggedGrant, ProgramEvent, Units},
    },
    net::Host,
};

/// The harness's own clients have lower numbers.
const FIRST_PROCESS: u64 = 1_000_000_000;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Entry {
    Act {
        shard: Value,
        #[serde(default)]
        epoch: Value,
        token: Option<u64>,
        at_ms: f64,
        units: Option<Units>,
    },
    Send {
        shard: Value,
        token: u64,
        to: Value,
        to_token: u64,
        #[serde(default)]
        error: Value,
    },
    Invoke {
        id: Value,
        f: String,
        key: Value,
        #[serde(default)]
        value: Value,
        #[serde(default)]
        expected: Value,
    },
    Ok {
        id: Value,
        #[serde(default)]
        value: Value,
        host: Option<String>,
    },
    Fail {
        id: Value,
        #[serde(default)]
        error: Value,
        #[serde(default)]
        host: Value,
    },
    Info {
        id: Value,
        #[serde(default)]
        error: Value,
        #[serde(default)]
        host: Value,
    },
}

/// The operations that are open.
pub(crate) struct Parser {
    /// The Unix time of the history's time 0.
    origin_ms: f64,
    open: HashMap<String, (Process, LoggedCall)>,
    invoked: u64,
}

/// The host with this name or address, which may have a port.
pub(super) fn host_at(address: &str) -> Option<MemberId> {
    if let Some(number) = address.strip_prefix("host") {
        return number.parse().ok().map(MemberId);
    }
    let address: Ipv4Addr = address.split(':').next()?.parse().ok()?;
    Some(MemberId(address.octets()[3].into())).filter(|host| Host::Node(*host).address() == address)
}

fn text(value: Value) -> String {
    if let Value::String(text) = value { text } else { canonical(value) }
}

fn canonical(mut value: Value) -> String {
    value.sort_all_objects();
    value.to_string()
}

impl Parser {
    pub(crate) fn new(origin_ms: f64) -> Self {
        Self { origin_ms, open: HashMap::new(), invoked: 0 }
    }

    /// Parses a line that was read at `now`, or says what is wrong with it.
    pub(crate) fn parse(&mut self, line: &[u8], now: Nanos) -> Result<What, String> {
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let reason =
            |error: Value| if error.is_null() { "no reason".to_owned() } else { text(error) };
        let entry = from_slice(line).map_err(|error| error.to_string())?;
        let node = match &entry {
            Entry::Fail { host, .. } | Entry::Info { host, .. } => host.as_str().and_then(host_at),
            _ => None,
        };
        let (id, mut step) = match entry {
            Entry::Act { shard, epoch, token, at_ms, units } => {
                return Ok(What::Program(ProgramEvent::Act {
                    shard: text(shard),
                    epoch: read_epoch(&epoch, token)?,
                    at: self.read_time(at_ms, now)?,
                    units: units.unwrap_or_default(),
                }));
            }
            Entry::Send { shard, token, to, to_token, error } => {
                let error = (!error.is_null()).then(|| text(error));
                return Ok(What::Program(ProgramEvent::Send {
                    from: read_grant(shard, token)?,
                    to: read_grant(to, to_token)?,
                    error: error.filter(|error| !error.is_empty()),
                }));
            }
            Entry::Invoke { id, f, key, value, expected } => {
                return self.invoke(
                    text(id),
                    LoggedCall { key: text(key), function: function(&f, value, expected)? },
                );
            }
            Entry::Ok { id, value, host } => {
                let stamp =
                    Stamp::of_host(host.as_deref().and_then(host_at).unwrap_or(MemberId(0)));
                (id, Step::Ok { answer: LoggedAnswer { value: canonical(value) }, stamp })
            }
            Entry::Fail { id, error, .. } => (id, Step::Fail { error: reason(error) }),
            Entry::Info { id, error, .. } => (id, Step::Info { error: reason(error) }),
        };
        let (process, call) = self.open.remove(&text(id)).ok_or("no open operation has this id")?;
        if let Step::Ok { answer, .. } = &mut step {
            match call.function {
                Function::Increment if answer.value == "null" => {
                    return Err("an increment's result needs the new count as `value`".to_owned());
                }
                Function::Read | Function::Increment => {}
                _ => answer.value = "ok".to_owned(),
            }
        }
        Ok(What::Logged(Event { process, node, call, step }))
    }

    fn invoke(&mut self, id: String, call: LoggedCall) -> Result<What, String> {
        self.invoked += 1;
        let process = Process(FIRST_PROCESS + self.invoked);
        if self.open.insert(id, (process, call.clone())).is_some() {
            return Err(
                "an open operation has this id; ids must be unique across processes and restarts"
                    .to_owned(),
            );
        }
        Ok(What::Logged(Event { process, node: None, call, step: Step::Invoke }))
    }

    fn read_time(&self, at_ms: f64, now: Nanos) -> Result<Nanos, &'static str> {
        let at = std::time::Duration::try_from_secs_f64((at_ms - self.origin_ms) / 1_000.0).ok();
        let at = at.and_then(|at| u64::try_from(at.as_nanos()).ok()).map(Nanos);
        at.filter(|at| at.seconds() < now.seconds() + 1.0)
            .ok_or("`at_ms` must be the current Unix time in milliseconds")
    }
}

fn read_grant(shard: Value, token: u64) -> Result<LoggedGrant, &'static str> {
    Ok(LoggedGrant { shard: text(shard), epoch: read_epoch(&Value::Null, Some(token))? })
}

fn read_epoch(epoch: &Value, token: Option<u64>) -> Result<Epoch, &'static str> {
    let text = match (epoch, token) {
        // A run never restores its cluster, so a token is the revision of its epoch.
        (Value::Null, Some(token)) => format!("0.{token}"),
        (Value::String(text), _) => text.clone(),
        // Python's epochs are pairs.
        (pair, _) => format!("{}.{}", pair[0], pair[1]),
    };
    Epoch::parse(&text).ok_or(
        "an act needs its `token`, or its `epoch` as it was granted, such as \"0.74\" or [0, 74]",
    )
}

fn function(name: &str, value: Value, expected: Value) -> Result<Function, String> {
    let value = Some(value)
        .filter(|it| !it.is_null())
        .map(canonical)
        .ok_or_else(|| format!("{name} needs a `value`"));
    Ok(match name {
        "read" => Function::Read,
        "increment" if value.as_deref().is_ok_and(|it| it != "1") => {
            return Err("an increment adds 1".to_owned());
        }
        "increment" => Function::Increment,
        "write" => Function::Write { value: value? },
        "cas" => Function::Cas { expected: canonical(expected), value: value? },
        "add" => Function::Add { value: value? },
        "append" => Function::Append { value: value? },
        _ => return Err("`f` must be read, write, cas, increment, add or append".to_owned()),
    })
}
