//! Errors from reading a network file.
//!
//! Invariant: every error names the file. An error in the content also names the line or the field,
//! and the violated rule.

use std::{
    fmt, io,
    path::{Path, PathBuf},
};

/// A network file was rejected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The file could not be read.
    #[error("cannot read {}: {source}", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The IO error.
        source: io::Error,
    },
    /// The file is larger than [`FILE_BYTES_MAX`](super::FILE_BYTES_MAX).
    #[error("{}: larger than {} bytes", file.display(), super::FILE_BYTES_MAX)]
    TooLarge {
        /// The file.
        file: PathBuf,
    },
    /// The file has a syntax error.
    #[error("{}:{position}: {message}", file.display())]
    Syntax {
        /// The file.
        file: PathBuf,
        /// Where parsing stopped.
        position: Position,
        /// What was expected.
        message: String,
    },
    /// A field violates a rule.
    #[error("{}: {rule}", place(file, *position, field))]
    Invalid {
        /// The file.
        file: PathBuf,
        /// The field's position. Unknown for JSON.
        position: Option<Position>,
        /// The field's path, such as `processes[3].needs.cpu_millis`. Empty for the whole file.
        field: String,
        /// The violated rule and the actual value.
        rule: String,
    },
}

impl FileError {
    /// Returns the path of the field that violates a rule.
    #[must_use]
    pub fn field(&self) -> Option<&str> {
        match self {
            Self::Invalid { field, .. } => Some(field),
            _ => None,
        }
    }

    /// Returns the violated rule.
    #[must_use]
    pub fn rule(&self) -> Option<&str> {
        match self {
            Self::Invalid { rule, .. } => Some(rule),
            _ => None,
        }
    }

    /// Returns the position in the file, if known.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        match self {
            Self::Syntax { position, .. } => Some(*position),
            Self::Invalid { position, .. } => *position,
            Self::Unreadable { .. } | Self::TooLarge { .. } => None,
        }
    }
}

/// A 1-based position in a text, displayed as `line:column`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The line.
    pub line: usize,
    /// The column, in characters.
    pub column: usize,
}

impl Position {
    /// Returns the position of byte `offset`, clamped to the end of `text`.
    #[must_use]
    pub(super) fn of(text: &str, offset: usize) -> Self {
        let mut end = offset.min(text.len());
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        Self::after(&text[..end])
    }

    /// Returns the position just past the end of `text`.
    #[must_use]
    pub(super) fn after(text: &str) -> Self {
        let line = text.bytes().filter(|byte| *byte == b'\n').count() + 1;
        let start = text.rfind('\n').map_or(0, |newline| newline + 1);
        Self { line, column: text[start..].chars().count() + 1 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// Formats a location such as `net.toml:12:3: processes[3].id`, omitting unknown parts.
fn place(file: &Path, position: Option<Position>, field: &str) -> String {
    let mut place = file.display().to_string();
    if let Some(position) = position {
        place.push_str(&format!(":{position}"));
    }
    if !field.is_empty() {
        place.push_str(&format!(": {field}"));
    }
    place
}
