//! Lays out the columns of a table: aligned under a header, and without colours, so that they survive pipes.
//!
//! Where the columns do not fit, text is wrapped at spaces, and a final prose column moves below its row. Widths are in the
//! columns of a terminal, of which a CJK character or an emoji takes two, and a combining accent none.
//!
//! `comfy-table` 8.0.1 cannot replace this. It breaks a word that is wider than its column, so one number reads as two. It cannot
//! move a column below its row. It pads every row to a huge key, and breaks that key at 65,535 characters. It also takes about
//! three times as long for 30,000 rows.

use std::fmt;

use unicode_width::UnicodeWidthStr as _;

/// Space between columns.
const GAP: &str = "  ";
/// The minimum width of an inline prose column. With less space, the prose goes below its row.
const INLINE_PROSE_MIN: usize = 32;
/// The indentation of prose below its row.
const INDENT: usize = 4;
/// The maximum width that a cell is padded to. A longer cell is not truncated, and shifts only its
/// own row.
pub(super) const PADDED_MAX: usize = 256;
/// Spaces for the widest padding.
const PADDING: &str = match str::from_utf8(&[b' '; PADDED_MAX]) {
    Ok(spaces) => spaces,
    Err(_) => unreachable!(),
};
/// A longer id does not widen its column.
const ALIGNED_ID_MAX: usize = 48;

/// How the cells of a column are laid out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Style {
    Left,
    Id,
    Right,
    Text,
    Prose,
}

/// A column with its cells. Invariant: the cells have no control characters.
#[derive(Debug)]
pub(super) struct Column {
    pub(super) title: &'static str,
    pub(super) style: Style,
    pub(super) cells: Vec<String>,
}

impl Column {
    /// Returns the width that the column would have without a limit.
    pub(super) fn natural_width(&self) -> usize {
        let widths = self.cells.iter().map(|cell| width_of(cell));
        let aligned = widths.filter(|width| self.style != Style::Id || *width <= ALIGNED_ID_MAX);
        aligned.fold(width_of(self.title), usize::max)
    }

    /// Returns the least width of the column. Words are never broken, since part of a number would read as another number.
    fn least_width(&self) -> usize {
        if !self.wraps() {
            return self.natural_width();
        }
        let mut longest = width_of(self.title);
        for cell in &self.cells {
            if cell.len() > longest {
                let words = cell.split(' ').filter(|word| word.len() > longest);
                longest = words.map(width_of).fold(longest, usize::max);
            }
        }
        longest
    }

    fn wraps(&self) -> bool {
        matches!(self.style, Style::Text | Style::Prose)
    }
}

/// Returns whether the columns fit into `limit` characters when their text is wrapped.
pub(super) fn fits(columns: &[&Column], limit: usize) -> bool {
    total(columns.iter().map(|column| column.least_width())) <= limit
}

/// Writes the header and the rows, in lines of at most `limit` characters if the columns fit.
pub(super) fn write(out: &mut impl fmt::Write, columns: &[&Column], limit: usize) -> fmt::Result {
    let (inline, below) = columns.split_at(inline_count(columns, limit));
    let widths = widths(inline, limit);
    let mut text = String::new();
    push_line(&mut text, inline, &widths, inline.iter().map(|column| column.title));
    out.write_str(&text)?;

    for row in 0..columns.first().map_or(0, |column| column.cells.len()) {
        text.clear();
        push_row(&mut text, inline, &widths, row);
        out.write_str(&text)?;

        let prose = below.first().map(|column| column.cells[row].as_str());
        let mut rest = prose.filter(|prose| !prose.is_empty());
        while let Some(line) = next_line(&mut rest, limit - INDENT) {
            writeln!(out, "{:INDENT$}{line}", "")?;
        }
    }
    Ok(())
}

/// Appends one line of aligned cells.
pub(super) fn push_line<'a>(
    text: &mut String,
    columns: &[&Column],
    widths: &[usize],
    cells: impl Iterator<Item = &'a str>,
) {
    let start = text.len();
    for ((column, width), cell) in columns.iter().zip(widths).zip(cells) {
        let padding = &PADDING[..PADDED_MAX.min(*width).saturating_sub(width_of(cell))];
        match column.style {
            Style::Right => text.extend([padding, cell, GAP]),
            _ => text.extend([cell, padding, GAP]),
        }
    }
    text.truncate(start + text[start..].trim_end().len());
    text.push('\n');
}

/// Appends the lines of a row.
fn push_row(text: &mut String, columns: &[&Column], widths: &[usize], row: usize) {
    let mut rests: Vec<_> = columns.iter().map(|column| Some(column.cells[row].as_str())).collect();
    while rests.iter().any(Option::is_some) {
        let parts = rests.iter_mut().zip(widths).zip(columns);
        let parts = parts.map(|((rest, width), column)| match column.style {
            Style::Id => rest.take().unwrap_or_default(),
            _ => next_line(rest, *width).unwrap_or_default(),
        });
        push_line(text, columns, widths, parts);
    }
}

/// Returns the number of inline columns: all, or all but a final prose column that has too little space.
fn inline_count(columns: &[&Column], limit: usize) -> usize {
    if let [_, .., last] = columns
        && last.style == Style::Prose
        && widths(columns, limit)[columns.len() - 1] < INLINE_PROSE_MIN.min(last.natural_width())
    {
        return columns.len() - 1;
    }
    columns.len()
}

/// Returns the widths of the columns. Those that wrap share the space that the others leave.
fn widths(columns: &[&Column], limit: usize) -> Vec<usize> {
    let mut widths: Vec<_> = columns.iter().map(|column| column.natural_width()).collect();
    let mut texts: Vec<_> = (0..columns.len()).filter(|index| columns[*index].wraps()).collect();
    texts.sort_by_key(|index| widths[*index]);

    let wanted: usize = texts.iter().map(|index| widths[*index]).sum();
    let mut remaining = limit.saturating_sub(total(widths.iter().copied()) - wanted);
    for (done, index) in texts.iter().enumerate() {
        let share = (remaining / (texts.len() - done)).max(columns[*index].least_width());
        widths[*index] = widths[*index].min(share);
        remaining = remaining.saturating_sub(widths[*index]);
    }
    widths
}

/// Returns the width of a line with these column widths, including the gaps.
fn total(widths: impl ExactSizeIterator<Item = usize>) -> usize {
    let gaps = widths.len().saturating_sub(1) * GAP.len();
    widths.sum::<usize>() + gaps
}

/// Splits off the next line of a text that is wrapped at spaces. It is wider than `width` only if a single word is.
fn next_line<'a>(rest: &mut Option<&'a str>, width: usize) -> Option<&'a str> {
    let text = rest.take()?.trim_start_matches(' ');
    if text.len() <= width {
        return Some(text);
    }

    let mut words = text.split(' ');
    let first = words.next().unwrap_or_default();
    let mut end = first.len();
    let mut used = width_of(first);
    for word in words {
        used += 1 + width_of(word);
        if used > width {
            *rest = Some(&text[end + 1..]);
            break;
        }
        end += 1 + word.len();
    }
    Some(&text[..end])
}

/// Returns the width of text in a terminal. It is at most the length in bytes.
fn width_of(text: &str) -> usize {
    if text.is_ascii() { text.len() } else { text.width() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrapping_breaks_lines_only_at_spaces() {
        let wrap = |text, width| {
            let mut rest = Some(text);
            std::iter::from_fn(|| next_line(&mut rest, width)).collect::<Vec<_>>()
        };
        assert_eq!(wrap("ab abcdefgh c", 3), ["ab", "abcdefgh", "c"]);
        assert_eq!(wrap("äö ü  ß", 4), ["äö ü", "ß"]);
        assert_eq!(wrap("日本 語 a", 5), ["日本", "語 a"]);
        assert_eq!(wrap("", 4), [""]);
    }
}
