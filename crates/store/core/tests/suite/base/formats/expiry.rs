//! Entries with a time to live: their commands, records and hash.

use quorate_core::{Key, Stamp, apply};

use super::Golden;
use crate::keys::expiry::{EXPIRE, put, state, write};

pub(super) fn add(golden: &mut Golden) {
    let (mut state, commands) = (state(), [write([(put("a"), 5_000), (put("b"), 0)]), EXPIRE]);
    golden.add("expiry.commands", &commands);
    apply(&mut state, Stamp::at(1_000), &commands[0]);
    golden.add("expiry.records", &state.records_from(&Key::entry("")).collect::<Vec<_>>());
    golden.add_text("expiry.hash", &state.hash().to_string());
}
