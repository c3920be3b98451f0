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
/// Spaces for the widest padding.
const PADDING: &str = match str::from_utf8(&[b' '; PADDED_MAX]) {
    Ok(spaces) => spaces,
    Err(_) => unreachable!(),
};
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
        let escaped =
            |cell: String| if escape::is_plain(&cell) { cell } else { escape::line(&cell) };
        self.rows.push(row.into_iter().map(escaped).collect());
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
        let mut longest = self.columns[index].name().chars().count();
        for cell in self.rows.iter().map(|row| &row[index]) {
            if cell.len() > longest {
                let words = cell.split(' ').filter(|word| word.len() > longest);
                longest = words.map(|word| word.chars().count()).fold(longest, usize::max);
            }
        }
        longest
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

    /// Appends the lines of a row to `text`.
    fn push_row(&self, text: &mut String, widths: &[usize], cells: &[String]) {
        let mut rests: Vec<_> = cells.iter().map(|cell| Some(cell.as_str())).collect();
        while rests.iter().any(Option::is_some) {
            let parts = rests.iter_mut().zip(widths).zip(&self.columns);
            let parts = parts.map(|((rest, width), column)| match column {
                Column::Id(_) => rest.take().unwrap_or_default(),
                _ => next_line(rest, *width).unwrap_or_default(),
            });
            push_line(text, &self.columns, widths, parts);
            text.push('\n');
        }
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
    let mut text = String::new();
    push_line(&mut text, columns, widths, cells);
    text
}

fn push_line<'a>(
    text: &mut String,
    columns: &[Column],
    widths: &[usize],
    cells: impl Iterator<Item = &'a str>,
) {
    let start = text.len();
    for ((column, width), cell) in columns.iter().zip(widths).zip(cells) {
        let padding = &PADDING[..PADDED_MAX.min(*width).saturating_sub(cell.chars().count())];
        match column {
            Column::Left(_) | Column::Id(_) | Column::Text(_) | Column::Prose(_) => {
                text.extend([cell, padding, GAP]);
            }
            Column::Right(_) => text.extend([padding, cell, GAP]),
        }
    }
    text.truncate(start + text[start..].trim_end().len());
}

/// Splits off the next line of a text that is wrapped at spaces. It is wider than `width` only if a single word is.
fn next_line<'a>(rest: &mut Option<&'a str>, width: usize) -> Option<&'a str> {
    let text = rest.take()?.trim_start_matches(' ');
    if text.len() <= width {
        return Some(text);
    }
    let Some((beyond, _)) = text.char_indices().nth(width) else { return Some(text) };

    let first_too_far = || Some(beyond + text[beyond..].find(' ')?);
    let last_within =
        if text[beyond..].starts_with(' ') { None } else { text[..beyond].rfind(' ') };
    let Some(space) = last_within.or_else(first_too_far) else { return Some(text) };
    *rest = Some(&text[space + 1..]);
    Some(&text[..space])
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
        let mut text = String::new();
        for row in &self.rows {
            let (inline, below) = row.split_at(inline_columns);
            text.clear();
            self.push_row(&mut text, &widths, inline);
            f.write_str(&text)?;

            let mut below = below.first().map(String::as_str).filter(|text| !text.is_empty());
            while let Some(line) = next_line(&mut below, self.limit - INDENT) {
                writeln!(f, "{:INDENT$}{line}", "")?;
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
        let wrap = |text, width| {
            let mut rest = Some(text);
            std::iter::from_fn(|| next_line(&mut rest, width)).collect::<Vec<_>>()
        };
        assert_eq!(wrap("ab abcdefgh c", 3), ["ab", "abcdefgh", "c"]);
        assert_eq!(wrap("äö ü  ß", 4), ["äö ü", "ß"]);
        assert_eq!(wrap("", 4), [""]);
    }

    #[test]
    fn text_without_room_beside_goes_below() {
        let name = "x".repeat(60);
        assert_eq!(explained(&name).to_string(), format!("NAME\n{name}\n    {LONG}\n"));
    }
}
