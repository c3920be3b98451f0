//! Tests of the `quorate-jepsen` command.

mod check;
mod cleanup;
mod partition;
