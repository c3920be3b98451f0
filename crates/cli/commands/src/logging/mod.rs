//! Logs of coordinators, to standard error. Standard output is for results.
//!
//! openraft warns about every heartbeat that a member misses, several times a second. It is limited
//! to errors unless the filter names it. The node logs a loss of contact itself.

mod writer;

use std::{
    fmt,
    io::{self, IsTerminal},
    sync::OnceLock,
};

use anyhow::Result;
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    filter::LevelFilter,
    fmt::format::{DefaultFields, FormatFields, Writer},
    layer::SubscriberExt as _,
    reload,
    util::SubscriberInitExt as _,
};

use self::writer::LogWriter;
use crate::{args::LogFormat, failure::Failure, output::escape};

type Formatter = Box<dyn tracing::Subscriber + Send + Sync>;

static FILTER: OnceLock<reload::Handle<EnvFilter, Formatter>> = OnceLock::new();
static WRITER: OnceLock<LogWriter> = OnceLock::new();

/// Installs the process's log writer. Call it once per process.
///
/// # Errors
/// Fails with a usage [`Failure`] if the filter is invalid.
pub(crate) fn install(filter: &str, format: LogFormat) -> Result<()> {
    let parsed = parse_filter(filter)?;
    let writer = LogWriter::start(io::stderr())?;
    let builder = tracing_subscriber::fmt()
        .with_max_level(LevelFilter::TRACE)
        .with_writer(WRITER.get_or_init(|| writer).clone())
        // The subscriber would print its internal errors to standard error, and panic if that is
        // closed.
        .log_internal_errors(false)
        .with_ansi(io::stderr().is_terminal());
    let subscriber: Formatter = match format {
        LogFormat::Text => Box::new(builder.fmt_fields(EscapedFields).finish()),
        LogFormat::Json => Box::new(builder.json().flatten_event(true).finish()),
    };
    let (filter, handle) = reload::Layer::new(parsed);
    FILTER.get_or_init(|| handle);
    subscriber
        .with(filter)
        .try_init()
        .map_err(|error| anyhow::anyhow!("cannot install the log writer: {error}"))
}

/// Parses a log filter.
///
/// # Errors
/// Fails with a usage [`Failure`] if it is invalid.
pub(crate) fn parse_filter(filter: &str) -> Result<EnvFilter> {
    // A misspelt level counts as the name of a module, which must not silence errors.
    let levels: Vec<_> = ["error"]
        .into_iter()
        .chain(
            filter
                .split(',')
                .map(|it| if it.eq_ignore_ascii_case("warning") { "warn" } else { it }),
        )
        .collect();
    let parsed = EnvFilter::try_new(with_quiet_library(&levels.join(","))).map_err(|error| {
        Failure::usage(format!("log filter {filter:?}: {error}")).hint(
            "levels are error, warn, info, debug, trace; for instance info,quorate_node=debug",
        )
    })?;
    // The NATS client traces the protocol, credentials included.
    Ok(parsed.add_directive("async_nats::connection=off".parse()?))
}

/// Replaces the filter of the installed log writer.
///
/// # Errors
/// Fails if a panic has poisoned the filter.
pub(crate) fn set_filter(filter: EnvFilter) -> Result<()> {
    Ok(FILTER.get().map_or(Ok(()), |handle| handle.reload(filter))?)
}

/// Formats the message and fields of an event or span on one line, without control characters.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::with_capacity(256);
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::line(&text))
    }
}

/// Waits until the queued log lines are written. Call it before the process exits.
pub(crate) fn flush() {
    if let Some(writer) = WRITER.get() {
        writer.flush();
    }
}

/// Returns `filter` with openraft limited to errors, unless the filter names it.
fn with_quiet_library(filter: &str) -> String {
    const LIBRARY: &str = "openraft";
    // `raft_inner` logs an error for each call that a shutdown interrupts. The coordinator reports a real failure itself.
    const QUIET: &str = "openraft=error,openraft::raft::raft_inner=off";
    if filter.contains(LIBRARY) { filter.to_owned() } else { format!("{QUIET},{filter}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_line_without_control_characters() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).without_time().with_target(false);
        let log = log.with_writer(file.reopen().unwrap()).fmt_fields(EscapedFields).finish();
        tracing::subscriber::with_default(log, || {
            let _span = tracing::warn_span!("call", by = %"a\rb").entered();
            tracing::warn!(why = %"\x1b[2J", "first{}second", '\n');
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(text, " WARN call{by=a·b}: first·second why=·[2J\n");
    }

    #[test]
    fn the_library_is_quiet_unless_named() {
        let enabled = |filter| {
            let log = tracing_subscriber::registry().with(parse_filter(filter).unwrap());
            tracing::subscriber::with_default(log, || {
                [
                    tracing::enabled!(target: "openraft::core", tracing::Level::ERROR),
                    tracing::enabled!(target: "openraft::core", tracing::Level::INFO),
                    tracing::enabled!(target: "openraft::raft::raft_inner", tracing::Level::ERROR),
                ]
            })
        };
        assert_eq!(enabled("info"), [true, false, false]);
        assert_eq!(enabled("info,openraft=debug"), [true; 3]);
    }
}
