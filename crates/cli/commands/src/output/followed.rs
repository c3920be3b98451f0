//! The output of a list with `--watch`: a table followed by marked change lines, or one JSON object
//! per line.

use quorate_core::Revision;
use serde::Serialize;

use super::{Column, Output, Row, table};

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
#[derive(Debug)]
pub(crate) struct Shown {
    columns: Vec<(usize, Column)>,
    widths: Vec<usize>,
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
            return Ok(Self::new::<R>(&[]));
        }
        let table = output.table(rows);
        output.text(&table.to_string())?;
        let mut shown = Self::new::<R>(&table.names().collect::<Vec<_>>());
        rows.iter().for_each(|row| shown.widen(&shown.cells(row)));
        Ok(shown)
    }

    fn new<R: Row>(names: &[&str]) -> Self {
        let columns = R::COLUMNS.iter().copied().enumerate();
        let is_remark = |at: usize| R::ENDS_WITH_REMARK && at + 1 == R::COLUMNS.len();
        let columns: Vec<_> =
            columns.filter(|(at, it)| names.contains(&it.name()) || is_remark(*at)).collect();
        let widths = columns.iter().map(|(_, column)| column.name().len()).collect();
        Self { columns, widths }
    }

    fn cells<R: Row>(&self, row: &R) -> Vec<String> {
        let cells = row.cells();
        self.columns.iter().map(|(index, _)| super::escape::line(&cells[*index])).collect()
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

    fn line<R: Row>(&mut self, mark: Mark, at: Revision, row: &R) -> String {
        let cells = self.cells(row);
        self.widen(&cells);
        let columns: Vec<_> = self.columns.iter().map(|(_, column)| *column).collect();
        let row = table::line(&columns, &self.widths, cells.iter().map(String::as_str));
        format!("{} {}  {row}\n", mark.sign(), at.get())
    }

    fn widen(&mut self, cells: &[String]) {
        for ((width, cell), (_, column)) in self.widths.iter_mut().zip(cells).zip(&self.columns) {
            *width = column.width_for(cell).max(*width);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::Column::{Left, Right},
        *,
    };

    #[derive(Serialize)]
    struct Named(&'static str, u32);

    impl Row for Named {
        const COLUMNS: &'static [Column] = &[Left("NAME"), Right("N")];

        fn cells(&self) -> Vec<String> {
            vec![self.0.to_owned(), self.1.to_string()]
        }
    }

    #[test]
    fn lines_are_marked_and_aligned() {
        let mut shown = Shown { widths: vec![4, 3], ..Shown::new::<Named>(&["NAME", "N"]) };
        assert_eq!(shown.line(Mark::New, Revision(7), &Named("a", 1)), "+ 7  a       1\n");
        assert_eq!(shown.line(Mark::Gone, Revision(8), &Named("longer", 2)), "- 8  longer    2\n");
        assert_eq!(shown.line(Mark::Changed, Revision(9), &Named("a", 3)), "~ 9  a         3\n");
    }
}
