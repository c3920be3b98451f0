//! Components defined in a file: commands in any language, and built-in sources and sinks.
//!
//! Commands are defined in the worker's own file, never in a network's, so that permission to apply
//! networks does not allow running programs on every worker.

mod batch;
mod builtin;
mod excerpt;
mod guarded;
mod json;
mod lines;
mod paths;
mod pipe;
mod reply;
mod requests;
mod secrets;
mod timer_field;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use quorate_core::{base::text_file, internal::invisible_character};
use quorate_http::RequestOptions;
use quorate_platform::path::PathReader;
use serde::Deserialize;

#[cfg(feature = "nats")]
pub(crate) use self::json::encode_payload;
use self::{
    batch::{BatchCommand, BatchKeys},
    builtin::{HttpSink, LocalSource, Respond, ServerTable, SinkTable, SourceKind, SourceTable},
    lines::LineCommand,
};
pub(crate) use self::{builtin::ServerOptions, guarded::STOP_GRACE};
use crate::{
    components::Components,
    files::file_sink,
    nats::{self, BrokerOptions},
    process::{BatchOptions, ProcessContext, ProcessMaker},
    source::{KeyField, Resume, SourceMaker},
};

/// Defaults for the maximum number of messages in a batch, and for the wait to fill it.
const BATCH_MESSAGES: usize = 1_000;
const BATCH_WAIT_MS: u64 = 50;
/// Maximum number of messages from one reply or one batch.
const OUTPUTS_MAX: usize = 1_000_000;

/// The reason why a components file is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ComponentsError {
    /// The file is not TOML, or has an unknown, missing or mistyped field, or an unusable URL or
    /// credential.
    #[error("{0}")]
    Syntax(String),
    /// A component violates a validation rule.
    #[error("[{component}] {rule}")]
    Rule {
        /// The name of the component.
        component: String,
        /// The violated rule.
        rule: &'static str,
    },
}

/// A component's table in the file.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    command: Option<Vec<String>>,
    batch: Option<BatchTable>,
    ok: Option<Vec<i32>>,
    #[serde(default)]
    state: bool,
    pipeline: Option<usize>,
    source: Option<SourceTable>,
    sink: Option<SinkTable>,
    respond: Option<Respond>,
    request: Option<RequestOptions>,
    server: Option<ServerTable>,
    broker: Option<BrokerOptions>,
    key_field: Option<KeyField>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct BatchTable {
    messages: Option<usize>,
    wait_ms: Option<u64>,
    keys: Option<BatchKeys>,
}

/// A program with its arguments.
#[derive(Debug, Clone)]
struct CommandSpec {
    component: String,
    command: Vec<String>,
    /// Exit codes that count as success for a batch or a source.
    ok: Vec<i32>,
    /// Whether the program's output is needed before it exits.
    is_streaming: bool,
}

/// Maximum size of one reply, or of the output of one batch.
fn output_bytes_max(context: &ProcessContext) -> usize {
    context.message_bytes_max.saturating_mul(3).max(48 << 20)
}

/// Reports the location and the cause without quoting the line, which may hold credentials.
fn syntax_error(text: &str, error: &toml::de::Error) -> ComponentsError {
    let full = error.to_string();
    let place = full.lines().next().unwrap_or_default();
    let remark = error.span().and_then(|span| invisible_character(text, span.start));
    let remark = remark.map(|it| format!("; {it}")).unwrap_or_default();
    ComponentsError::Syntax(format!("{place}: {}{remark}", error.message()))
}

impl Table {
    fn broken_rule(&self) -> Option<&'static str> {
        let Self { command, batch, ok, state, source, sink, respond, request, server, .. } = self;
        let (local, is_nats) = match source.as_ref().map(|it| &it.kind) {
            Some(SourceKind::Local(local)) => (Some(local), false),
            Some(SourceKind::Nats { .. }) => (None, true),
            None => (None, matches!(sink, Some(SinkTable::Nats { .. }))),
        };
        let given = [command.is_some(), source.is_some(), sink.is_some()];
        Some(if given.iter().filter(|it| **it).count() != 1 {
            "needs one of command, source and sink"
        } else if command.as_ref().is_some_and(|it| it.first().is_none_or(String::is_empty)) {
            "command: needs a program"
        } else if ok.is_some() && batch.is_none() && !matches!(local, Some(LocalSource::Command(_)))
        {
            "ok: only with batch or source.command"
        } else if batch.is_some() && (command.is_none() || *state) {
            "batch: only with command, and without state"
        } else if batch.as_ref().is_some_and(|batch| batch.messages == Some(0)) {
            "batch.messages: at least 1"
        } else if self.pipeline.is_some() && (command.is_none() || batch.is_some()) {
            "pipeline: only with command, and without batch"
        } else if self.pipeline.is_some_and(|depth| !(1..=256).contains(&depth)) {
            "pipeline: from 1 to 256"
        } else if matches!(local, Some(LocalSource::EveryMs(0))) {
            "source.every_ms: at least 1"
        } else if respond.is_some() && !matches!(local, Some(LocalSource::Http(_))) {
            "respond: only with source.http"
        } else if server.is_some() && !matches!(local, Some(LocalSource::Http(_))) {
            "server: only with source.http"
        } else if request.is_some() && !matches!(sink, Some(SinkTable::Http(_))) {
            "request: only with sink.http"
        } else if self.broker.is_some() && !is_nats {
            "broker: only with source.nats or sink.nats"
        } else if self.key_field.is_some()
            && source.as_ref().is_none_or(|it| it.key_field.is_some())
        {
            "key_field: only with source, and only once"
        } else {
            return None;
        })
    }

    fn source_maker(self, source: SourceTable, spec: CommandSpec) -> Result<SourceMaker, String> {
        let mut maker = match source.kind {
            SourceKind::Nats { urls, stream, options } => {
                nats::source(&urls, self.broker.unwrap_or_default(), stream, options)
                    .map_err(|why| format!("source.nats: {why}"))?
            }
            SourceKind::Local(local) => {
                let respond = self.respond.unwrap_or_default();
                let server = ServerOptions::new(self.server.unwrap_or_default())
                    .map_err(|error| error.to_string())?;
                let port = match &local {
                    LocalSource::Http(address) => Some((*address, server.clone())),
                    _ => None,
                };
                let mut maker =
                    SourceMaker::of_items(move |context: &ProcessContext, resume: &Resume| {
                        builtin::open(&local, &spec, (respond, &server), context, resume)
                    });
                maker.port = port;
                maker
            }
        };
        maker.key_field = source.key_field.or(self.key_field);
        Ok(maker)
    }

    fn sink_maker(self, sink: SinkTable) -> Result<ProcessMaker, String> {
        match sink {
            SinkTable::File(path) => Ok(file_sink(&path)),
            SinkTable::Http(url) => HttpSink::new(&url, self.request.unwrap_or_default())
                .map(|sink| ProcessMaker::new(move |_| sink.clone()))
                .map_err(|error| format!("sink.http: {error}")),
            SinkTable::Nats { urls, subject } => {
                nats::sink(&urls, self.broker.unwrap_or_default(), subject)
                    .map_err(|why| format!("sink.nats: {why}"))
            }
        }
    }
}

impl Components {
    /// Adds the components defined in `text`, the contents of a components file.
    ///
    /// # Errors
    /// Fails with the first error in the file, and its location.
    pub fn with_file(mut self, text: Vec<u8>) -> Result<Self, ComponentsError> {
        let text =
            text_file::decode(text).map_err(|error| ComponentsError::Syntax(error.to_string()))?;
        let tables: BTreeMap<String, Table> =
            toml::from_str(&text).map_err(|error| syntax_error(&text, &error))?;
        let file = toml::from_str(&text).map_err(|error| syntax_error(&text, &error))?;
        self.secret_variables.extend(secrets::secret_variables(&file));
        for (component, table) in tables {
            self = self.with_table(component, table)?;
        }
        Ok(self)
    }

    fn with_table(self, component: String, mut table: Table) -> Result<Self, ComponentsError> {
        if let Some(rule) = table.broken_rule() {
            return Err(ComponentsError::Rule { component, rule });
        }
        let unusable = |why| ComponentsError::Syntax(format!("[{component}] {why}"));
        table.read_paths(&PathReader::new("")).map_err(unusable)?;

        let spec = CommandSpec {
            component: component.clone(),
            command: table.command.clone().unwrap_or_default(),
            ok: table.ok.clone().unwrap_or(vec![0]),
            is_streaming: table.batch.is_none(),
        };
        if let Some(source) = table.source.take() {
            let maker = table.source_maker(source, spec).map_err(unusable)?;
            return Ok(self.with_source(component, maker));
        } else if let Some(sink) = table.sink.take() {
            let maker = table.sink_maker(sink).map_err(unusable)?;
            return Ok(self.with_maker(component, maker));
        }
        let Table { batch, state, pipeline, .. } = table;
        let spec = Arc::new(spec);
        let maker = match batch {
            None => ProcessMaker::with_context(state, None, move |context| {
                Box::new(LineCommand::new(spec.clone(), context.clone(), state))
            })
            .pipelined(pipeline.unwrap_or(1)),
            Some(BatchTable { messages, wait_ms, keys }) => {
                let messages_max = messages.unwrap_or(BATCH_MESSAGES);
                let wait = Duration::from_millis(wait_ms.unwrap_or(BATCH_WAIT_MS));
                let options = BatchOptions { messages_max, wait };
                let mut maker = ProcessMaker::with_context(false, Some(options), move |context| {
                    Box::new(BatchCommand::new(
                        spec.clone(),
                        context.clone(),
                        keys.unwrap_or(BatchKeys::Drop),
                    ))
                });
                maker.drops_keys = keys.is_none();
                maker
            }
        };
        Ok(self.with_maker(component, maker.of_commands()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Result<Vec<String>, String> {
        let components = Components::default().with_file(text.into());
        components
            .map(|it| it.names().map(str::to_owned).collect())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_names_commands_sources_and_sinks() {
        let text = r#"
            [score]
            command = ["python3", "score.py"]
            [users]
            command = ["jq", "-c", ".user"]
            batch = { messages = 10, wait_ms = 5 }
            ok = [0, 1]
            [input]
            source = { file = "in.txt" }
            [ticks]
            source = { every_ms = 1000 }
            [posts]
            source = { http = "127.0.0.1:8088" }
            [output]
            sink = { file = "out.txt" }
            [hook]
            sink = { http = "http://127.0.0.1:8089/in" }
        "#;
        let expected = ["hook", "input", "output", "posts", "score", "ticks", "users"];
        assert_eq!(names(text).unwrap(), expected);
    }

    #[test]
    fn mistakes_are_named() {
        for (text, why) in [
            ("[a]", "[a] needs one of command, source and sink"),
            ("[a]\ncommand = []", "[a] command: needs a program"),
            ("[a]\ncommand = ['x']\nok = [1]", "[a] ok: only with batch"),
            ("[a]\ncommand = ['x']\npipeline = 0", "[a] pipeline: from 1 to 256"),
            ("[a]\ncommand = ['x']\npipeline = 2\nbatch = {}", "[a] pipeline: only with"),
            ("[a]\nsource = { every_ms = 0 }", "[a] source.every_ms: at least 1"),
            ("[a]\nsink = { http = 'ftp://secret' }", "[a] sink.http: must be a URL that begins"),
            ("[a]\ncomand = ['x']", "unknown field `comand`"),
            ("[a]\nsink = { htp = 'http://u:secret@x' }", "line 2"),
            ("[a]\ncommand = ['x']\nrespond = 'finished'", "[a] respond: only with"),
            ("[a]\ncommand = ['x']\nrequest.password = 'secret'", "[a] request: only with"),
            ("[a]\ncommand = ['x']\nserver.bearer_token = 'secret'", "[a] server: only with"),
            ("[a]\nsource.http = '[::1]:1'\nserver.bearer_token = ' '", "bearer_token: empty"),
            ("[a]\nsource.http = '[::1]:1'\nserver.tls.key = 'secret'", "expected true, or a"),
            ("[a]\nsource = { file = 'x', follow = 'y' }", "source needs exactly one of"),
            ("[a]\nsource = { nats = 'u:secret@localhost' }", "source.nats needs source.stream"),
            ("[a]\nsource = { file = 'x', stream = 'S' }", "only with source.nats"),
            ("[a]\nsink = { nats = 'localhost' }", "sink.nats needs sink.subject"),
            ("[a]\nsink = { nats = 'localhost', subject = 'a.*' }", "[a] sink.nats: "),
            ("[a]\nsource = { nats = 'localhost', stream = 'a.b' }", "[a] source.nats: "),
            ("[a]\nsink.file = 'x'\nbroker.token = 'secret'", "[a] broker: only with"),
            ("[a]\nsink.file = 'x'\nkey_field = 'id'", "[a] key_field: only with source"),
            ("[a]\nsource.file = 'x'\nkey_field = 'a.'", "key_field must be a path"),
            ("[a\n", "line 1"),
        ] {
            let error = names(text).unwrap_err();
            assert!(error.contains(why) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
