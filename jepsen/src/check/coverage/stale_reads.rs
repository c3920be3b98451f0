//! Decides whether a copy that is cut off with its coordinator has had the chance to return a stale value.
//!
//! That takes two operations on one key: a write that the majority has acknowledged since the cut, and then a read at that copy.

use std::collections::BTreeSet;

use quorate_core::MemberId;

use crate::history::{Line, Stage, What, program::Function};

/// A correct copy does not respond, so the log may not show which reads it got. If a client picks the copies at random, it leaves
/// one out in this many reads per copy with a chance below 1 in 20,000.
const READS_PER_COPY: usize = 10;

/// Returns whether `victim`, one of `copies`, was asked for a key that has changed in `lines`, which begin after the cut.
pub(crate) fn is_exposed(lines: &[Line], victim: MemberId, copies: usize) -> bool {
    let mut writes = BTreeSet::new();
    let mut changed_keys = BTreeSet::new();
    let mut exposing_reads = BTreeSet::new();
    for line in lines {
        let What::Logged(event) = &line.what else { continue };
        let Some(part) = line.what.operation() else { continue };
        let is_read = event.call.function == Function::Read;
        match part.stage {
            Stage::Invoke if !is_read => _ = writes.insert(part.process),
            Stage::Invoke if changed_keys.contains(&event.call.key) => {
                exposing_reads.insert(part.process);
            }
            Stage::Ok if writes.contains(&part.process) => _ = changed_keys.insert(&event.call.key),
            Stage::Ok if exposing_reads.contains(&part.process) && part.node == Some(victim) => {
                return true;
            }
            _ => {}
        }
    }
    exposing_reads.len() >= READS_PER_COPY * copies
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        history::{LineIndex, Nanos},
        program::log::Parser,
    };

    fn invoke(id: usize, f: &str, key: &str) -> Value {
        json!({"type": "invoke", "id": id, "f": f, "key": key, "value": id})
    }

    fn ok(id: usize, host: &str) -> Value {
        json!({"type": "ok", "id": id, "host": host})
    }

    /// Host 4 of three copies is cut off before the line `cut`.
    fn exposes(log: &[Value], cut: usize) -> bool {
        let mut parser = Parser::new(0.0);
        let mut lines = Vec::new();
        for entry in log {
            let what = parser.parse(entry.to_string().as_bytes(), Nanos(0)).unwrap();
            lines.push(Line { index: LineIndex(0), time: Nanos(0), what });
        }
        is_exposed(&lines[cut..], MemberId(4), 3)
    }

    #[test]
    fn only_a_read_at_the_victim_after_a_new_write_of_its_key_exposes_it() {
        let log = |key, host| {
            [invoke(1, "append", "a"), ok(1, "host5"), invoke(2, "read", key), ok(2, host)]
        };
        assert!(exposes(&log("a", "host4"), 0));
        assert!(!exposes(&log("a", "host4"), 1), "the write may have preceded the cut");
        assert!(!exposes(&log("b", "host4"), 0));
        assert!(!exposes(&log("a", "host6"), 0));

        let mut concurrent = log("a", "host4");
        concurrent.swap(1, 2);
        assert!(!exposes(&concurrent, 0));
    }

    #[test]
    fn reads_without_a_response_expose_the_victim_once_chance_cannot_have_spared_it() {
        let mut log = vec![invoke(0, "append", "a"), ok(0, "host5")];
        log.extend((1..30).map(|id| invoke(id, "read", "a")));
        assert!(!exposes(&log, 0));
        log.push(invoke(30, "read", "a"));
        assert!(exposes(&log, 0));
    }
}
