//! Aligned columns under a header, without colours, so that they survive pipes.
//!
//! A table that is wider than [`WIDTH`] drops its optional columns and wraps text, and a prose
//! column moves below its row. None of this applies to a wide table.

use std::fmt;

use super::{Column, escape};

/// The maximum width of a table without `--wide`, in characters.
pub(crate) const WIDTH: usize = 80;
/// Space between columns.
const GAP: &str = "  ";
/// The minimum width of an inline prose column. With less space, the prose goes below its row.
const INLINE_PROSE_MIN: usize = 32;
/// The indentation of prose below its row.
const INDENT: usize = 4;
/// The maximum width that a cell is padded to. A longer cell is not truncated, and shifts only its
/// own row.
const PADDED_MAX: usize = 256;
/// A longer id does not widen its column.
const ALIGNED_ID_MAX: usize = 48;

/// A table. Invariant: each row has a cell for each column.
#[derive(Debug)]
pub(crate) struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<String>>,
    limit: usize,
}

impl Table {
    /// Creates an empty table.
    pub(crate) fn new(columns: &[Column]) -> Self {
        Self { columns: columns.to_vec(), rows: Vec::new(), limit: WIDTH }
    }

    /// Adds a row with a cell for each column. Control characters are replaced.
    pub(crate) fn push(&mut self, row: Vec<String>) {
        debug_assert_eq!(row.len(), self.columns.len(), "a cell for each column");
        self.rows.push(row.into_iter().map(|cell| escape::line(&cell)).collect());
    }

    /// Removes the width limit, so that nothing is wrapped.
    pub(crate) fn wide(self) -> Self {
        Self { limit: usize::MAX, ..self }
    }

    /// Drops the `spare` columns, in order, until the others fit.
    pub(crate) fn drop_optional(mut self, spare: &[&str]) -> Self {
        for name in spare {
            let natural = self.natural();
            let least = (0..natural.len()).map(|index| match self.columns[index] {
                Column::Text(_) | Column::Prose(_) => self.longest_word(index),
                Column::Left(_) | Column::Id(_) | Column::Right(_) => natural[index],
            });
            if total(least) <= self.limit {
                break;
            }
            if let Some(index) = self.columns.iter().position(|column| column.name() == *name) {
                self.columns.remove(index);
                self.rows.iter_mut().for_each(|row| drop(row.remove(index)));
            }
        }
        self
    }

    /// Returns the column names.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.columns.iter().map(|column| column.name())
    }

    /// Returns the width of a column's longest word. Words are never broken, since part of a number
    /// would read as another number.
    fn longest_word(&self, index: usize) -> usize {
        let words = self.rows.iter().flat_map(|row| row[index].split(' '));
        let longest = words.map(|word| word.chars().count()).max().unwrap_or(0);
        longest.max(self.columns[index].name().chars().count())
    }

    /// Returns the width that each column would have without a limit.
    fn natural(&self) -> Vec<usize> {
        let width = |index: usize, column: &Column| {
            let cells = self.rows.iter().map(|row| column.width_for(&row[index]));
            cells.max().unwrap_or(0).max(column.name().chars().count())
        };
        self.columns.iter().enumerate().map(|(index, column)| width(index, column)).collect()
    }

    /// Returns the widths of the first `columns` columns. Text columns share the space that the
    /// others leave.
    fn widths(&self, columns: usize) -> Vec<usize> {
        let mut widths = self.natural();
        widths.truncate(columns);
        let is_text =
            |index: &usize| matches!(self.columns[*index], Column::Text(_) | Column::Prose(_));
        let mut texts: Vec<_> = (0..widths.len()).filter(is_text).collect();
        texts.sort_by_key(|index| widths[*index]);
        let wanted: usize = texts.iter().map(|index| widths[*index]).sum();
        let mut remaining = self.limit.saturating_sub(total(widths.iter().copied()) - wanted);
        for (done, index) in texts.iter().enumerate() {
            let share = (remaining / (texts.len() - done)).max(self.longest_word(*index));
            widths[*index] = widths[*index].min(share);
            remaining = remaining.saturating_sub(widths[*index]);
        }
        widths
    }

    /// Returns the number of inline columns: all, or all but a final prose column that has too
    /// little space.
    fn inline_columns(&self) -> usize {
        let count = self.columns.len();
        match self.columns.last() {
            Some(Column::Prose(_)) if count > 1 => {
                let (width, natural) = (self.widths(count)[count - 1], self.natural()[count - 1]);
                if width < INLINE_PROSE_MIN.min(natural) { count - 1 } else { count }
            }
            _ => count,
        }
    }

    fn row(&self, f: &mut fmt::Formatter<'_>, widths: &[usize], cells: &[String]) -> fmt::Result {
        let mut folded = Vec::new();
        for ((cell, width), column) in cells.iter().zip(widths).zip(&self.columns) {
            folded.push(match column {
                Column::Id(_) => vec![cell.clone()],
                _ => wrap(cell, *width),
            });
        }
        let height = folded.iter().map(Vec::len).max().unwrap_or(1);
        for at in 0..height {
            let lines = folded.iter().map(|lines| lines.get(at).map_or("", String::as_str));
            writeln!(f, "{}", line(&self.columns, widths, lines))?;
        }
        Ok(())
    }
}

/// Returns the width of a line with these column widths, including the gaps.
fn total(widths: impl ExactSizeIterator<Item = usize>) -> usize {
    let gaps = widths.len().saturating_sub(1) * GAP.len();
    widths.sum::<usize>() + gaps
}

/// Formats one line of aligned cells.
pub(crate) fn line<'a>(
    columns: &[Column],
    widths: &[usize],
    cells: impl Iterator<Item = &'a str>,
) -> String {
    let widths = widths.iter().map(|width| PADDED_MAX.min(*width));
    let cells = columns.iter().zip(widths).zip(cells).map(|((column, width), cell)| match column {
        Column::Left(_) | Column::Id(_) | Column::Text(_) | Column::Prose(_) => {
            format!("{cell:<width$}")
        }
        Column::Right(_) => format!("{cell:>width$}"),
    });
    let line = cells.collect::<Vec<_>>().join(GAP);
    line.trim_end().to_owned()
}

/// Wraps text at spaces. A line is wider than `width` only if a single word is.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let (mut lines, mut line) = (Vec::new(), String::new());
    for word in text.split(' ') {
        if !line.is_empty() {
            if line.chars().count() + 1 + word.chars().count() > width {
                lines.push(std::mem::take(&mut line));
            } else {
                line.push(' ');
            }
        }
        line.push_str(word);
    }
    lines.push(line);
    lines
}

impl Column {
    /// Returns how wide a cell makes this column.
    pub(super) fn width_for(self, cell: &str) -> usize {
        let width = cell.chars().count();
        if matches!(self, Self::Id(_)) && width > ALIGNED_ID_MAX { 0 } else { width }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Left(name)
            | Self::Id(name)
            | Self::Right(name)
            | Self::Text(name)
            | Self::Prose(name) => name,
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inline_columns = self.inline_columns();
        let widths = self.widths(inline_columns);
        writeln!(f, "{}", line(&self.columns, &widths, self.names()))?;
        for row in &self.rows {
            let (inline, below) = row.split_at(inline_columns);
            self.row(f, &widths, inline)?;
            let below = below.iter().filter(|text| !text.is_empty());
            for text in below.flat_map(|text| wrap(text, self.limit - INDENT)) {
                writeln!(f, "{:INDENT$}{text}", "")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: &[Column] = &[Column::Left("NAME"), Column::Right("N"), Column::Left("STATE")];

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_space() {
        let mut table = Table::new(COLUMNS);
        table.push(vec!["a".into(), "12345".into(), "up".into()]);
        table.push(vec!["größer".into(), "1".into(), String::new()]);
        assert_eq!(
            table.to_string(),
            "NAME        N  STATE\n\
             a       12345  up\n\
             größer      1\n"
        );
    }

    #[test]
    fn a_huge_cell_stays_whole_and_does_not_inflate_other_rows() {
        let mut table = Table::new(COLUMNS);
        for name in ["k".repeat(70_000), "short".into()] {
            table.push(vec![name, "1".into(), "up".into()]);
        }
        let lengths: Vec<_> = table.to_string().lines().map(str::len).collect();
        assert_eq!(lengths, [PADDED_MAX + 10, 70_007, PADDED_MAX + 7]);
    }

    #[test]
    fn a_long_id_stays_on_one_line_and_widens_no_other_row() {
        let long = "a b ".repeat(60);
        let mut table = Table::new(&[Column::Id("ID"), Column::Text("WHY")]);
        for id in ["s/a", &long] {
            table.push(vec![id.to_owned(), "it waits".into()]);
        }
        assert_eq!(table.to_string(), format!("ID   WHY\ns/a  it waits\n{long}  it waits\n"));
    }

    #[test]
    fn an_empty_table_has_a_header() {
        assert_eq!(Table::new(COLUMNS).to_string(), "NAME  N  STATE\n");
    }

    #[test]
    fn columns_that_can_be_spared_are_left_out_when_there_is_no_room() {
        let table = |name: &str| {
            let mut table = Table::new(COLUMNS);
            table.push(vec![name.to_owned(), "1".into(), "s".repeat(40)]);
            table
        };
        let header =
            |table: Table| table.drop_optional(&["STATE", "N"]).names().collect::<Vec<_>>();
        assert_eq!(header(table("short")), ["NAME", "N", "STATE"]);
        assert_eq!(header(table(&"n".repeat(40))), ["NAME", "N"]);
        assert_eq!(header(table(&"n".repeat(40)).wide()), ["NAME", "N", "STATE"]);
        assert_eq!(header(table(&"n".repeat(90))), ["NAME"]);
    }

    const LONG: &str =
        "a sentence of some words, and then some more of them, to fill its line well";

    fn explained(name: &str) -> Table {
        let mut table = Table::new(&[Column::Left("NAME"), Column::Prose("WHY")]);
        table.push(vec![name.to_owned(), LONG.to_owned()]);
        table
    }

    #[test]
    fn text_is_folded_into_the_room_that_is_left() {
        let shown = explained(&"x".repeat(30)).to_string();
        assert_eq!(
            shown,
            format!(
                "NAME{0}  WHY\n{1}  a sentence of some words, and then some more of\n{2}  them, to fill \
                 its line well\n",
                " ".repeat(26),
                "x".repeat(30),
                " ".repeat(30)
            )
        );
        assert_eq!(explained("x").wide().to_string().lines().count(), 2);
        assert_eq!(wrap("ab abcdefgh c", 3), ["ab", "abcdefgh", "c"]);
    }

    #[test]
    fn text_without_room_beside_goes_below() {
        let name = "x".repeat(60);
        assert_eq!(explained(&name).to_string(), format!("NAME\n{name}\n    {LONG}\n"));
    }
}
