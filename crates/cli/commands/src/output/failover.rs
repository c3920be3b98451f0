//! The output format of the failover benchmark's report.
//!
//! The names of the JSON fields are an interface: programs read the last line.

use std::fmt::Write;

use serde::Serialize;

/// The results of the failover benchmark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct FailoverReport {
    /// Always `failover`.
    pub(crate) op: &'static str,
    /// How many workers there were.
    pub(crate) workers: u32,
    /// The number of workers that were killed.
    pub(crate) killed: u32,
    /// The total number of partitions, across all workers.
    pub(crate) partitions: u32,
    /// The number of partitions that lost their owner and got another.
    pub(crate) replaced: u64,
    /// The number of invariant violations, over all revisions.
    pub(crate) errors: u64,
    /// How many revisions were checked.
    pub(crate) revisions_checked: u64,
    /// How long it took to register all workers, milliseconds.
    pub(crate) register_ms: u64,
    /// From the end of registration until every partition had an owner, milliseconds.
    pub(crate) place_ms: u64,
    /// From the kill to the first session expiry, milliseconds.
    pub(crate) first_expiry_ms: u64,
    /// From the kill to the last session expiry, milliseconds.
    pub(crate) last_expiry_ms: u64,
    /// From the last session expiry until every partition had an owner again, milliseconds.
    pub(crate) replaced_after_expiry_ms: u64,
    /// From the first session expiry until every partition had an owner again, milliseconds.
    pub(crate) replaced_after_first_expiry_ms: u64,
    /// From the last session expiry until every new owner had received its grants, milliseconds.
    pub(crate) delivered_after_expiry_ms: u64,
    /// The phases of the run, in order, for attributing external measurements such as CPU time.
    pub(crate) phases: Vec<Phase>,
}

/// A part of the run. It begins when the previous one ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Phase {
    pub(crate) name: &'static str,
    /// Includes the pause that follows the work.
    pub(crate) end_unix_ms: u64,
}

impl FailoverReport {
    /// Formats the human-readable report.
    pub(crate) fn lines(&self) -> String {
        let after = |ms: u64, what: &str| format!("{ms} ms after {what}");
        let rows = [
            ("workers", format!("{}, {} lost at once", self.workers, self.killed)),
            ("partitions", format!("{}, {} placed again", self.partitions, self.replaced)),
            ("errors", format!("{} in {} revisions", self.errors, self.revisions_checked)),
            ("registered", format!("in {} ms", self.register_ms)),
            ("placed", format!("in {} ms", self.place_ms)),
            (
                "expired",
                after(self.first_expiry_ms, "the loss; the last one ")
                    + &after(self.last_expiry_ms, "it"),
            ),
            (
                "recovered",
                after(self.replaced_after_expiry_ms, "the last expiry, ")
                    + &after(self.replaced_after_first_expiry_ms, "the first"),
            ),
            ("delivered", after(self.delivered_after_expiry_ms, "the last expiry")),
        ];
        rows.iter().fold(String::new(), |mut text, (name, value)| {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{name:<12} {value}");
            text
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_get_aligned_lines() {
        let report = FailoverReport {
            op: "failover",
            workers: 100,
            killed: 10,
            partitions: 10_000,
            replaced: 1_000,
            errors: 0,
            revisions_checked: 321,
            register_ms: 400,
            place_ms: 900,
            first_expiry_ms: 5_050,
            last_expiry_ms: 5_300,
            replaced_after_expiry_ms: 120,
            replaced_after_first_expiry_ms: 370,
            delivered_after_expiry_ms: 130,
            phases: Vec::new(),
        };
        let text = report.lines();
        assert!(text.starts_with("workers      100, 10 lost at once\n"), "{text}");
        assert!(
            text.contains("expired      5050 ms after the loss; the last one 5300 ms after it\n"),
            "{text}"
        );
        assert!(
            text.contains("recovered    120 ms after the last expiry, 370 ms after the first\n"),
            "{text}"
        );
    }
}
