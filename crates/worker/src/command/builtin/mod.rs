//! The built-in sources and sinks.

mod command;
mod http_server;
mod http_sink;
mod http_source;
mod table;

use std::time::Duration;

use tokio::time::{Interval, MissedTickBehavior, interval};

pub(crate) use self::http_server::ServerOptions;
use self::{command::CommandSource, http_source::HttpSource};
pub(super) use self::{
    http_server::ServerTable,
    http_sink::HttpSink,
    http_source::Respond,
    table::{LocalSource, SinkTable, SourceKind, SourceTable},
};
use super::CommandSpec;
use crate::{
    files,
    process::{Failure, ProcessContext},
    source::{AnySource, Record, Resume, Source},
};

/// The HTTP header with a message's key.
const KEY_HEADER: &str = "message-key";

/// Opens a source. `spec`, `respond` and `server` hold the sibling keys of `source` in the
/// component's table.
pub(super) fn open(
    table: &LocalSource,
    spec: &CommandSpec,
    (respond, server): (Respond, &ServerOptions),
    context: &ProcessContext,
    resume: &Resume,
) -> Result<Box<dyn AnySource>, Failure> {
    let position = resume.position.as_deref().filter(|it| !it.is_empty());
    let number =
        || position.map_or(Ok(0), |it| Ok::<u64, Failure>(std::str::from_utf8(it)?.parse()?));
    Ok(match table {
        LocalSource::File(path) => files::file_source(path, context, resume)?,
        LocalSource::Follow(path) => files::follow_source(path, context, resume)?,
        LocalSource::Directory(path) => files::directory_source(path, context, resume)?,
        LocalSource::EveryMs(every) => {
            let mut ticks = interval(Duration::from_millis(*every));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            Box::new(Timer { ticks, number: number()? })
        }
        LocalSource::Command(command) => {
            let spec = CommandSpec { command: command.clone(), ..spec.clone() };
            Box::new(CommandSource::open(spec, context)?)
        }
        LocalSource::Http(address) => {
            let incoming = server.accept(http_source::listen(*address)?, &context.security)?;
            let (server, bytes_max) = (server.clone(), context.message_bytes_max);
            Box::new(HttpSource::serve((incoming, server), respond, bytes_max, &context.tasks))
        }
    })
}

/// Emits the next number at every tick.
struct Timer {
    ticks: Interval,
    number: u64,
}

impl Source for Timer {
    async fn next(&mut self) -> Result<Option<Record>, Failure> {
        self.ticks.tick().await;
        self.number += 1;
        let number = self.number.to_string();
        Ok(Some(Record::new(number.clone()).position(number)))
    }
}
