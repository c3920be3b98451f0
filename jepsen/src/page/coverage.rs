//! The tables of coverage, for the page and for the terminal.

use std::fmt;

use crate::{
    check::coverage::{ClassCoverage, Coverage},
    nemesis::fault::Scenario,
};

const ONE_LINE_COLUMNS_MAX: usize = 5;

/// A table whose first column has names, and whose others have counts.
pub(crate) struct Table {
    caption: &'static str,
    head: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

/// The tables that have rows. Only the user's program has aimed faults.
pub(crate) fn tables(coverage: &Coverage, is_of_program: bool) -> Vec<Table> {
    let work = coverage.work.iter().map(|(kind, it)| {
        let counts = [it.before, it.during, it.after, it.unsuccessful].map(|it| it.to_string());
        [&[(*kind).to_owned()][..], &counts].concat()
    });
    let work = Table {
        caption: "Coverage of work",
        head: vec!["kind", "ok before faults", "ok during", "ok after", "not ok"],
        rows: work.collect(),
    };

    let mut head = if is_of_program {
        let victim = if coverage.work.is_empty() { "on an owner" } else { "on a working owner" };
        vec![
            "class",
            "faults",
            victim,
            "after a write",
            "in a handoff",
            "with failover",
            "full outages",
        ]
    } else {
        vec!["class", "faults", "during work"]
    };
    if is_of_program {
        head.extend(Scenario::ALL.iter().map(|scenario| scenario.heading()));
    }
    let row = |it: &ClassCoverage| {
        let counts = [
            it.faults,
            it.during_work,
            it.after_write,
            it.during_handoff,
            it.failovers,
            it.outages,
        ];
        let mut row =
            [&[it.class.name().to_owned()][..], &counts.map(|it| it.to_string())].concat();
        for scenario in Scenario::ALL {
            row.push(it.scenarios.get(scenario).map_or_else(|| "-".to_owned(), usize::to_string));
        }
        if is_of_program && !it.hits_owners {
            row[2] += " (coordinators)";
            row[3..].fill("-".to_owned());
        }
        row.truncate(head.len());
        row
    };
    let rows = coverage.faults.iter().map(row).collect();
    let faults = Table { caption: "Coverage of faults", head, rows };
    [work, faults].into_iter().filter(|it| !it.rows.is_empty()).collect()
}

pub(super) fn section(coverage: &Coverage, is_of_program: bool) -> String {
    let tables = tables(coverage, is_of_program).into_iter();
    let tables: String =
        tables.map(|it| super::table(it.caption, &it.head, it.rows.into_iter())).collect();
    format!("<div class=\"tables\">\n{tables}</div>\n")
}

impl Table {
    /// The headings of a table with many columns take two lines, so that it fits into a terminal.
    fn head_lines(&self) -> Vec<Vec<String>> {
        if self.head.len() <= ONE_LINE_COLUMNS_MAX {
            return vec![self.head.iter().map(ToString::to_string).collect()];
        }
        let halves = self.head.iter().map(|heading| {
            let (upper, lower) = heading.rsplit_once(' ').unwrap_or(("", heading));
            (upper.to_owned(), lower.to_owned())
        });
        let (upper, lower) = halves.unzip();
        vec![upper, lower]
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}:", self.caption.to_lowercase())?;
        let head = self.head_lines();
        let rows = head.iter().chain(&self.rows);
        for row in rows.clone() {
            for (column, cell) in row.iter().enumerate() {
                let width = rows.clone().map(|row| row[column].len()).max().unwrap_or(0);
                match column {
                    0 => write!(f, "  {cell:<width$}")?,
                    _ => write!(f, "  {cell:>width$}")?,
                }
            }
            writeln!(f)?;
        }
        Ok(())
    }
}
