//! The tables `source` and `sink` of a components file.

use std::net::SocketAddr;

use quorate_http::Secret;
use serde::Deserialize;

use crate::{
    nats::{ReadOptions, StartOption, Subjects},
    source::KeyField,
};

/// The table `source`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "SourceFields")]
pub(in super::super) struct SourceTable {
    pub(in super::super) kind: SourceKind,
    pub(in super::super) key_field: Option<KeyField>,
}

#[derive(Debug, Clone)]
pub(in super::super) enum SourceKind {
    Local(LocalSource),
    Nats { urls: Secret, stream: String, options: ReadOptions },
}

/// A source whose input is on the worker's machine.
#[derive(Debug, Clone)]
pub(in super::super) enum LocalSource {
    /// The lines of a file.
    File(String),
    /// The lines of a file that grows.
    Follow(String),
    /// The lines of the files of a directory.
    Directory(String),
    /// The bodies of POST requests to this address.
    Http(SocketAddr),
    /// The lines that a command writes.
    Command(Vec<String>),
    /// A counter on a timer.
    EveryMs(u64),
}

/// The table `sink`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "SinkFields")]
pub(in super::super) enum SinkTable {
    File(String),
    Http(Secret),
    Nats { urls: Secret, subject: String },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { file = \"PATH\" }")]
struct SourceFields {
    file: Option<String>,
    follow: Option<String>,
    directory: Option<String>,
    http: Option<SocketAddr>,
    command: Option<Vec<String>>,
    every_ms: Option<u64>,
    nats: Option<Secret>,
    stream: Option<String>,
    subject: Option<Subjects>,
    start: Option<StartOption>,
    envelope: Option<bool>,
    key_field: Option<KeyField>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table such as { file = \"PATH\" }")]
struct SinkFields {
    file: Option<String>,
    http: Option<Secret>,
    nats: Option<Secret>,
    subject: Option<String>,
}

impl TryFrom<SourceFields> for SourceTable {
    type Error = &'static str;

    fn try_from(fields: SourceFields) -> Result<Self, Self::Error> {
        let local = [
            fields.file.map(LocalSource::File),
            fields.follow.map(LocalSource::Follow),
            fields.directory.map(LocalSource::Directory),
            fields.http.map(LocalSource::Http),
            fields.command.map(LocalSource::Command),
            fields.every_ms.map(LocalSource::EveryMs),
        ];
        let mut kinds: Vec<_> = local.into_iter().flatten().map(SourceKind::Local).collect();
        let options =
            ReadOptions { subject: fields.subject, start: fields.start, envelope: fields.envelope };
        match (fields.nats, fields.stream) {
            (None, None) if options.is_empty() => {}
            (Some(urls), Some(stream)) => kinds.push(SourceKind::Nats { urls, stream, options }),
            (Some(_), None) => return Err("source.nats needs source.stream"),
            (None, _) => {
                return Err(
                    "source.stream and source.subject, start and envelope: only with source.nats",
                );
            }
        }
        let [kind] = kinds.try_into().map_err(|_| {
            "source needs exactly one of file, follow, directory, http, command, every_ms and nats"
        })?;
        Ok(Self { kind, key_field: fields.key_field })
    }
}

impl TryFrom<SinkFields> for SinkTable {
    type Error = &'static str;

    fn try_from(fields: SinkFields) -> Result<Self, Self::Error> {
        match (fields.file, fields.http, fields.nats, fields.subject) {
            (Some(path), None, None, None) => Ok(Self::File(path)),
            (None, Some(url), None, None) => Ok(Self::Http(url)),
            (None, None, Some(urls), Some(subject)) => Ok(Self::Nats { urls, subject }),
            (None, None, Some(_), None) => Err("sink.nats needs sink.subject"),
            (.., None, Some(_)) => Err("sink.subject: only with sink.nats"),
            _ => Err("sink needs exactly one of file, http and nats"),
        }
    }
}
