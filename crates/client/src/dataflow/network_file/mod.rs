//! Parses network files, handwritten or generated, into a [`NetworkSpec`].
//!
//! There are two formats: Quorate's own TOML (`docs/reference/network-file.md`; samples are in
//! `config/networks`) and WfFormat, the JSON of recorded scientific workflows. This module also
//! reads files of hypothetical workers to plan a network on.
//!
//! ```text
//! text -> document (values with positions) -> field (typed access, paths) -> format -> canonical spec
//! ```
//!
//! Owns both mappings and the error reports, which give the file, line, field and rule. Invariants:
//! the result is canonical and has no dangling references, so a network yields the same spec
//! regardless of the order in its file. Nothing is guessed or ignored, except WfFormat data that
//! does not describe the network. Limits that are cluster settings, and partitioning, are left to
//! the cluster.

mod canonical;
mod document;
mod error;
mod field;
mod foreign;
mod from_toml;
mod from_wfformat;
mod task_ids;
mod to_toml;
mod workers;

use std::{fs::File, io::Read, path::Path};

use quorate_core::{NetworkSpec, base::text_file};

pub use error::{FileError, Position};
pub use to_toml::{definition_to_toml, to_toml};

use document::Node;
use field::{Field, Invalid};

use crate::{
    SupposedWorker,
    dataflow::definition::{NetworkDefinition, NetworkOptions},
};

/// The maximum size of a network file: 256 MiB, enough for a few million processes.
pub const FILE_BYTES_MAX: u64 = 256 << 20;

/// The format of a network file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Quorate's own TOML format.
    Toml,
    /// WfFormat: JSON.
    WfFormat,
}

impl Format {
    /// Detects the format from the file extension, or else from the text: a JSON object begins with
    /// a brace, and no TOML file does.
    #[must_use]
    pub fn detect(file: &Path, text: &str) -> Self {
        let extension = file.extension().and_then(|extension| extension.to_str());
        match extension.map(str::to_ascii_lowercase).as_deref() {
            Some("toml") => Self::Toml,
            Some("json") => Self::WfFormat,
            _ if text.trim_start().starts_with('{') => Self::WfFormat,
            _ => Self::Toml,
        }
    }
}

/// Reads a network file, without its options ([`read_definition`]).
///
/// # Errors
/// Returns a [`FileError`] that names the file, the line or field, and the violated rule.
pub fn read(file: &Path) -> Result<NetworkSpec, FileError> {
    Ok(read_definition(file)?.spec)
}

/// Reads a network file, with its options.
///
/// # Errors
/// Returns a [`FileError`] that names the file, the line or field, and the violated rule.
pub fn read_definition(file: &Path) -> Result<NetworkDefinition, FileError> {
    let text = read_text(file)?;
    parse_definition(&text, Format::detect(file, &text), file)
}

/// Reads a file of hypothetical workers.
///
/// # Errors
/// Returns a [`FileError`] that names the file, the line or field, and the violated rule.
pub fn read_workers(file: &Path) -> Result<Vec<SupposedWorker>, FileError> {
    let text = read_text(file)?;
    read_document(&text, Format::Toml, file, workers::workers)
}

fn read_text(file: &Path) -> Result<String, FileError> {
    let unreadable = |source| FileError::Unreadable { file: file.to_owned(), source };
    let mut bytes = Vec::new();
    let opened = File::open(file).map_err(unreadable)?;
    opened.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(FileError::TooLarge { file: file.to_owned() });
    }
    text_file::decode(bytes).map_err(|error| FileError::Syntax {
        file: file.to_owned(),
        position: Position::after(&error.before),
        message: error.rule.to_owned(),
    })
}

/// Parses a network from `text`. `file` is used only in error messages.
///
/// If the text omits the partition count or the strategy, the spec leaves them to the coordinator:
/// see [`PartitionPolicy::default`](quorate_core::PartitionPolicy).
///
/// # Errors
/// Returns a [`FileError`] that names the line or field, and the violated rule.
pub fn parse(text: &str, format: Format, file: &Path) -> Result<NetworkSpec, FileError> {
    Ok(parse_definition(text, format, file)?.spec)
}

/// Parses a network and its options from `text`. `file` is used only in error messages.
///
/// # Errors
/// Returns a [`FileError`] that names the line or field, and the violated rule.
pub fn parse_definition(
    text: &str,
    format: Format,
    file: &Path,
) -> Result<NetworkDefinition, FileError> {
    match format {
        Format::Toml => read_document(text, format, file, from_toml::network),
        Format::WfFormat => {
            let spec = read_document(text, format, file, from_wfformat::network)?;
            Ok(NetworkDefinition::new(spec, NetworkOptions::default()))
        }
    }
}

fn read_document<T>(
    text: &str,
    format: Format,
    file: &Path,
    interpret: fn(&Field<'_, '_>) -> Result<T, Invalid>,
) -> Result<T, FileError> {
    let document = match format {
        Format::Toml => Node::from_toml(text),
        Format::WfFormat => Node::from_json(text),
    };
    let document = document.map_err(|error| {
        let (position, message) = match foreign::name(file, text) {
            Some(name) => {
                let message = format!("this is {name}, which is not read; write TOML or WfFormat");
                (Position { line: 1, column: 1 }, message)
            }
            None => (error.position, error.message),
        };
        FileError::Syntax { file: file.to_owned(), position, message }
    })?;
    let read = interpret(&Field::root(&document));
    read.map_err(|Invalid { offset, field, rule }| FileError::Invalid {
        file: file.to_owned(),
        position: offset.map(|offset| Position::of(text, offset)),
        field,
        rule,
    })
}
