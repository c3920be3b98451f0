//! The `quorate` command. Its code is in `quorate-commands`.
//!
//! This package's optimisation level also applies to LTO, so it must be one for speed. Code that is
//! elsewhere can be optimised for size.

use std::process::ExitCode;

/// With thousands of small messages a second, glibc's allocator takes about 17% of the time, and
/// returns memory to the system only to request it again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_commands::main()
}
