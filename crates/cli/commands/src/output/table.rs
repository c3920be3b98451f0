//! Declares tables. One call gives a column its title, its style and its cells.
//!
//! ```text
//! table.left("NAME", |row| &row.name);
//! table.right("LOAD", |row| percent(row.load_ppm));
//! table.optional(&["LOAD"]);
//! ```
//!
//! A table that is wider than [`WIDTH`] drops its optional columns, and [`layout`] wraps the rest. Neither applies to a wide
//! table. Invariant: every cell passes through [`escape`].

use std::fmt::{self, Display};

use serde::Serialize;

use super::{
    escape,
    layout::{self, Column, Style},
};

/// The maximum width of a table without `--wide`, in characters.
const WIDTH: usize = 80;

/// A result that is printed as a table row or as a JSON object.
pub(crate) trait Row: Serialize + Sized {
    /// Adds the columns to a table of such rows.
    fn columns(table: &mut Table<'_, Self>);
}

/// Rows, and the columns that show them.
pub(crate) struct Table<'a, R> {
    /// The rows, for deciding which columns to add.
    pub(crate) rows: &'a [R],
    columns: Vec<Column>,
    optional: &'static [&'static str],
    /// The title of the column that is shown only if it has text.
    remark: Option<&'static str>,
    limit: usize,
}

impl<'a, R: Row> Table<'a, R> {
    /// Creates a table with the columns that the rows declare.
    pub(crate) fn of(rows: &'a [R]) -> Self {
        let mut table = Self::new(rows);
        R::columns(&mut table);
        table
    }
}

impl<'a, R> Table<'a, R> {
    /// Creates a table without columns.
    pub(crate) fn new(rows: &'a [R]) -> Self {
        Self { rows, columns: Vec::new(), optional: &[], remark: None, limit: WIDTH }
    }

    /// Removes the width limit, so that nothing is dropped or wrapped.
    pub(crate) fn wide(self) -> Self {
        Self { limit: usize::MAX, ..self }
    }

    /// Shows the remark column even if it is empty, for a table that gets further rows later.
    pub(super) fn open_ended(self) -> Self {
        Self { remark: None, ..self }
    }

    /// Adds a left-aligned column.
    pub(crate) fn left<C: Display>(&mut self, title: &'static str, cell: impl Fn(&'a R) -> C) {
        self.add(title, Style::Left, &|row| cell(row).to_string());
    }

    /// Adds a right-aligned column, for numbers.
    pub(crate) fn right<C: Display>(&mut self, title: &'static str, cell: impl Fn(&'a R) -> C) {
        self.add(title, Style::Right, &|row| cell(row).to_string());
    }

    /// Adds a column for the ids of partitions. A very long one shifts only its own row.
    pub(crate) fn id<C: Display>(&mut self, title: &'static str, cell: impl Fn(&'a R) -> C) {
        self.add(title, Style::Id, &|row| cell(row).to_string());
    }

    /// Adds a column that is wrapped if the table is too wide.
    pub(crate) fn text<C: Display>(&mut self, title: &'static str, cell: impl Fn(&'a R) -> C) {
        self.add(title, Style::Text, &|row| cell(row).to_string());
    }

    /// Adds a column of sentences. If it is the last one and too little width remains, they move below their row.
    pub(crate) fn prose<C: Display>(&mut self, title: &'static str, cell: impl Fn(&'a R) -> C) {
        self.add(title, Style::Prose, &|row| cell(row).to_string());
    }

    /// Names the columns that are dropped, in this order, until the table fits.
    pub(crate) fn optional(&mut self, titles: &'static [&'static str]) {
        self.optional = titles;
    }

    /// Names the one column that is shown only if it has text in some row.
    pub(crate) fn remark(&mut self, title: &'static str) {
        self.remark = Some(title);
    }

    /// Returns the columns that are shown.
    pub(super) fn shown(&self) -> Vec<&Column> {
        let mut shown: Vec<_> = self.columns.iter().collect();
        shown
            .retain(|column| !self.is_remark(column) || !column.cells.iter().all(String::is_empty));
        for title in self.optional {
            if layout::fits(&shown, self.limit) {
                break;
            }
            shown.retain(|column| column.title != *title);
        }
        shown
    }

    fn is_remark(&self, column: &Column) -> bool {
        self.remark == Some(column.title)
    }

    /// Takes `cell` as a trait object, so that it is compiled once for a row type and not for each column.
    fn add(&mut self, title: &'static str, style: Style, cell: &dyn Fn(&'a R) -> String) {
        let escaped =
            |text: String| if escape::is_plain(&text) { text } else { escape::line(&text) };
        let cells = self.rows.iter().map(cell).map(escaped).collect();
        self.columns.push(Column { title, style, cells });
    }
}

impl<R> Display for Table<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        layout::write(f, &self.shown(), self.limit)
    }
}

/// Returns the cells of a row in all its columns.
#[cfg(test)]
pub(crate) fn cells<R: Row>(row: &R) -> Vec<String> {
    let table = Table::of(std::slice::from_ref(row));
    table.columns.into_iter().flat_map(|column| column.cells).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table<'a>(rows: &'a [[&'a str; 3]]) -> Table<'a, [&'a str; 3]> {
        let mut table = Table::new(rows);
        table.left("NAME", |row| row[0]);
        table.right("N", |row| row[1]);
        table.left("STATE", |row| row[2]);
        table
    }

    #[test]
    fn columns_are_aligned_and_lines_have_no_trailing_space() {
        assert_eq!(
            table(&[["a", "12345", "up"], ["größer", "1", ""]]).to_string(),
            "NAME        N  STATE\n\
             a       12345  up\n\
             größer      1\n"
        );
    }

    #[test]
    fn wide_and_combining_characters_keep_the_columns_aligned() {
        let rows = ["日本語", "👩\u{200d}💻", "e\u{301}"].map(|name| [name, "1", "up"]);
        assert_eq!(
            table(&rows).to_string(),
            "NAME    N  STATE\n日本語  1  up\n👩\u{200d}💻      1  up\ne\u{301}       1  up\n"
        );
    }

    #[test]
    fn a_huge_cell_stays_whole_and_does_not_inflate_other_rows() {
        let shown = table(&[[&"k".repeat(70_000), "1", "up"], ["short", "1", "up"]]).to_string();
        let lengths: Vec<_> = shown.lines().map(str::len).collect();
        assert_eq!(lengths, [layout::PADDED_MAX + 10, 70_007, layout::PADDED_MAX + 7]);
    }

    #[test]
    fn a_long_id_stays_on_one_line_and_widens_no_other_row() {
        let long = "a b ".repeat(60);
        let ids = ["s/a", &long];
        let mut table = Table::new(&ids);
        table.id("ID", |id| id);
        table.text("WHY", |_| "it waits");
        assert_eq!(table.to_string(), format!("ID   WHY\ns/a  it waits\n{long}  it waits\n"));
    }

    #[test]
    fn an_empty_table_has_a_header() {
        assert_eq!(table(&[]).to_string(), "NAME  N  STATE\n");
    }

    #[test]
    fn columns_that_can_be_spared_are_left_out_when_there_is_no_room() {
        let header = |name: &str, limit| {
            let rows = [[name, "1", &"s".repeat(40)]];
            let mut table = Table { limit, ..table(&rows) };
            table.optional(&["STATE", "N"]);
            table.shown().iter().map(|column| column.title).collect::<Vec<_>>()
        };
        assert_eq!(header("short", WIDTH), ["NAME", "N", "STATE"]);
        assert_eq!(header(&"n".repeat(40), WIDTH), ["NAME", "N"]);
        assert_eq!(header(&"n".repeat(40), usize::MAX), ["NAME", "N", "STATE"]);
        assert_eq!(header(&"n".repeat(90), WIDTH), ["NAME"]);
    }

    #[test]
    fn a_remark_column_without_text_is_left_out() {
        for (state, expected) in
            [("", "NAME  N\na     1\n"), ("up", "NAME  N  STATE\na     1  up\n")]
        {
            let rows = [["a", "1", state]];
            let mut table = table(&rows);
            table.remark("STATE");
            assert_eq!(table.to_string(), expected);
        }
    }

    const LONG: &str =
        "a sentence of some words, and then some more of them, to fill its line well";

    fn explained(name: &str) -> Table<'static, ()> {
        let mut table = Table::new(&[()]);
        table.left("NAME", |()| name);
        table.prose("WHY", |()| LONG);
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
    }

    #[test]
    fn text_without_room_beside_goes_below() {
        let name = "x".repeat(60);
        assert_eq!(explained(&name).to_string(), format!("NAME\n{name}\n    {LONG}\n"));
    }
}
