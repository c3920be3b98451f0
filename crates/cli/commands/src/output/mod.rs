//! Everything that goes to standard output or standard error, except logs.
//!
//! Results are human-readable tables or JSON lines. Each write holds the lock of standard output,
//! so concurrent writes do not interleave. The submodules are pure: they format values, and must
//! not know clients or commands. A [`Row`] is both: serde gives its JSON, and [`Row::columns`] its table.
//!
//! Invariant: human-readable text passes through [`escape`]. JSON, files and raw values are byte-exact.

pub(crate) mod access;
pub(crate) mod alerts;
pub(crate) mod bench;
pub(crate) mod busiest;
pub(crate) mod cluster;
pub(crate) mod connections;
pub(crate) mod escape;
pub(crate) mod events;
pub(crate) mod failover;
pub(crate) mod followed;
pub(crate) mod graph;
mod layout;
pub(crate) mod links;
pub(crate) mod locks;
pub(crate) mod notices;
pub(crate) mod plan;
pub(crate) mod policies;
pub(crate) mod pools;
pub(crate) mod quotas;
pub(crate) mod records;
pub(crate) mod reshaping;
pub(crate) mod sessions;
pub(crate) mod settings;
pub(crate) mod shards;
pub(crate) mod snapshot;
pub(crate) mod status;
pub(crate) mod table;
pub(crate) mod text;
mod views;
pub(crate) mod workers;

use std::io::{self, IsTerminal as _, Write};

use clap::ValueEnum;
use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use serde::Serialize;

pub(crate) use self::table::{Row, Table};

// The variants have plain comments, because clap would list doc comments in every command's help.
/// How results look.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    // Human-readable aligned columns.
    Table,
    // One JSON object per line.
    Json,
    // A network file, for `network get`.
    Toml,
}

/// The only writer to standard output.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    /// The format selected by `--output`.
    pub(crate) format: Format,
    /// Whether tables may be as wide as their contents.
    pub(crate) wide: bool,
}

impl Output {
    /// Returns whether results are written as JSON.
    pub(crate) fn is_json(self) -> bool {
        self.format == Format::Json
    }

    /// Writes rows as a table, or as one JSON object per line.
    pub(crate) fn rows<R: Row>(self, rows: &[R]) -> anyhow::Result<()> {
        match self.format {
            Format::Table | Format::Toml => self.text(&self.table(rows).to_string()),
            Format::Json => self.bytes(json_lines(rows)?.as_bytes()),
        }
    }

    /// Builds the table for `rows`, with the columns that they declare.
    pub(crate) fn table<R: Row>(self, rows: &[R]) -> Table<'_, R> {
        self.sized(Table::of(rows))
    }

    /// Removes the width limit of a table if `wide` is set.
    fn sized<R>(self, table: Table<'_, R>) -> Table<'_, R> {
        if self.wide { table.wide() } else { table }
    }

    /// Writes one result: `line`, with line breaks escaped, or `row` as JSON.
    pub(crate) fn one<R: Serialize>(self, line: &str, row: &R) -> anyhow::Result<()> {
        self.lines(&escape::line(line), row)
    }

    /// Writes one result: the multi-line text `lines`, or `row` as JSON.
    pub(crate) fn lines<R: Serialize>(self, lines: &str, row: &R) -> anyhow::Result<()> {
        match self.format {
            Format::Table | Format::Toml => self.text(&format!("{lines}\n")),
            Format::Json => self.bytes(json_lines(std::slice::from_ref(row))?.as_bytes()),
        }
    }

    /// Writes human-readable text, with control characters escaped.
    pub(crate) fn text(self, text: &str) -> anyhow::Result<()> {
        self.bytes(escape::lines(text).as_bytes())
    }

    /// Redraws the terminal with `text`.
    pub(crate) fn screen(self, text: &str) -> anyhow::Result<()> {
        const HOME: &str = "\x1b[H";
        const END_LINE: &str = "\x1b[K\n";
        const ERASE_BELOW: &str = "\x1b[J";
        let lines: String = escape::lines(text).lines().flat_map(|line| [line, END_LINE]).collect();
        self.bytes(format!("{HOME}{lines}{ERASE_BELOW}").as_bytes())
    }

    /// Writes a value and a line break: as text to a terminal, and byte-exact to a pipe or file.
    pub(crate) fn value(self, value: &[u8]) -> anyhow::Result<()> {
        let line = [value, b"\n"].concat();
        if io::stdout().is_terminal() {
            self.text(&String::from_utf8_lossy(&line))
        } else {
            self.bytes(&line)
        }
    }

    /// Writes bytes without escaping, and flushes.
    #[expect(clippy::unused_self, reason = "only a holder of an Output may write")]
    pub(crate) fn bytes(self, bytes: &[u8]) -> anyhow::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        out.flush()?;
        Ok(())
    }
}

/// Writes a warning, an error or progress to standard error. Continuation lines are indented, so
/// that one note cannot look like several.
pub(crate) fn note(text: &str) {
    let text = escape::lines(text.trim_end()).replace('\n', "\n  ");
    // A closed standard error must not fail the command.
    let _ = without_terminal_stop(|| io::stderr().lock().write_all(format!("{text}\n").as_bytes()));
}

/// Lets `action` write to the terminal or configure it from the background, by blocking SIGTTOU. That signal would stop
/// this process or, if it has a handler, restart the system call forever.
pub(crate) fn without_terminal_stop<T>(action: impl FnOnce() -> T) -> T {
    let mask = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let result = action();
    if let Ok(before) = mask {
        let _ = before.thread_set_mask();
    }
    result
}

/// Serializes each row as one line of JSON.
fn json_lines<R: Serialize>(rows: &[R]) -> serde_json::Result<String> {
    let mut text = String::new();
    for row in rows {
        text.push_str(&serde_json::to_string(row)?);
        text.push('\n');
    }
    Ok(text)
}
