//! Tests of quorate-core from the outside: golden scripts, properties, stored formats.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking, in its helpers too")]

mod actions;
mod allocations;
mod archive;
mod checkpoint;
mod clock;
mod connections;
mod exactly_once;
mod expiry;
mod filter;
mod formats;
mod gaps;
mod generate;
mod held;
mod large_deletes;
mod last_write;
mod leases;
mod level;
mod limits;
mod links;
mod notice;
mod pools;
mod properties;
mod requirements;
mod restore;
mod rewind;
mod script;
mod sessions;
mod watch;

/// So many cases of a property, or as many as PROPTEST_CASES says.
fn cases(count: u32) -> proptest::test_runner::Config {
    let config = proptest::test_runner::Config::default();
    match std::env::var_os("PROPTEST_CASES") {
        Some(_) => config,
        None => proptest::test_runner::Config { cases: count, ..config },
    }
}
