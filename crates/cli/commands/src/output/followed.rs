//! The output of a list with `--watch`: a table followed by marked change lines, or one JSON object
//! per line.

use std::{collections::BTreeMap, slice};

use quorate_core::Revision;
use serde::Serialize;

use super::{Output, Row, Table, layout};

/// The kind of change to a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The row was added.
    New,
    /// The row was modified.
    Changed,
    /// The row was removed, and is shown with its last content.
    Gone,
}

impl Mark {
    fn sign(self) -> char {
        match self {
            Self::New => '+',
            Self::Changed => '~',
            Self::Gone => '-',
        }
    }
}

/// The columns and widths of a printed list, to which later change lines are aligned.
#[derive(Debug, Default)]
pub(crate) struct Shown {
    /// The width of each column that the list has, by title.
    widths: BTreeMap<&'static str, usize>,
}

/// The JSON form of a row and its change. `op` is `list` for the rows of the initial list.
#[derive(Serialize)]
struct Line<'a, R> {
    op: &'static str,
    revision: u64,
    created: bool,
    #[serde(flatten)]
    row: &'a R,
}

impl Shown {
    /// Prints the initial list as of revision `at`.
    pub(crate) fn list<R: Row>(output: Output, at: Revision, rows: &[R]) -> anyhow::Result<Self> {
        let (revision, created) = (at.get(), false);
        if output.is_json() {
            let line = |row| Line { op: "list", revision, created, row };
            rows.iter().try_for_each(|row| output.one("", &line(row)))?;
            return Ok(Self::default());
        }
        let (shown, text) = Self::begin(output.table(rows));
        output.text(&text)?;
        Ok(shown)
    }

    /// Formats the initial list, with a title for every column that a later change can fill.
    fn begin<R>(table: Table<'_, R>) -> (Self, String) {
        let table = table.open_ended();
        let widths = table.shown().into_iter().map(|column| (column.title, column.natural_width()));
        (Self { widths: widths.collect() }, table.to_string())
    }

    /// Prints the rows that changed at revision `at`.
    pub(crate) fn changes<R: Row>(
        &mut self,
        output: Output,
        at: Revision,
        rows: &[(Mark, R)],
    ) -> anyhow::Result<()> {
        for (mark, row) in rows {
            if output.is_json() {
                let op = if *mark == Mark::Gone { "delete" } else { "put" };
                let (revision, created) = (at.get(), *mark == Mark::New);
                output.one("", &Line { op, revision, created, row })?;
            } else {
                let line = self.line(*mark, at, row);
                output.text(&line)?;
            }
        }
        Ok(())
    }

    /// Formats a row in the columns of the list.
    fn line<R: Row>(&mut self, mark: Mark, at: Revision, row: &R) -> String {
        let table = Table::of(slice::from_ref(row)).wide();
        let mut columns = table.shown();
        columns.retain(|column| self.widths.contains_key(column.title));

        let mut widths = Vec::new();
        for column in &columns {
            let width = self.widths.entry(column.title).or_default();
            *width = column.natural_width().max(*width);
            widths.push(*width);
        }

        let mut line = format!("{} {}  ", mark.sign(), at.get());
        let cells = columns.iter().map(|column| column.cells[0].as_str());
        layout::push_line(&mut line, &columns, &widths, cells);
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Named(&'static str, u32);

    impl Row for Named {
        fn columns(table: &mut Table<'_, Self>) {
            table.left("NAME", |row| row.0);
            table.right("N", |row| row.1);
        }
    }

    #[derive(Serialize)]
    struct Remarked(&'static str);

    impl Row for Remarked {
        fn columns(table: &mut Table<'_, Self>) {
            table.left("NAME", |_| "a");
            table.prose("NOTE", |row| row.0);
            table.remark("NOTE");
        }
    }

    #[test]
    fn a_list_that_starts_without_remarks_has_their_column() {
        for rows in [&[][..], &[Remarked("")]] {
            let (mut shown, text) = Shown::begin(Table::of(rows));
            assert!(text.starts_with("NAME  NOTE\n"), "{text}");
            assert_eq!(shown.line(Mark::New, Revision(7), &Remarked("late")), "+ 7  a     late\n");
        }
    }

    #[test]
    fn lines_are_marked_and_aligned() {
        let mut shown = Shown { widths: [("NAME", 4), ("N", 3)].into() };
        assert_eq!(shown.line(Mark::New, Revision(7), &Named("a", 1)), "+ 7  a       1\n");
        assert_eq!(shown.line(Mark::Gone, Revision(8), &Named("longer", 2)), "- 8  longer    2\n");
        assert_eq!(shown.line(Mark::Changed, Revision(9), &Named("a", 3)), "~ 9  a         3\n");
    }
}
