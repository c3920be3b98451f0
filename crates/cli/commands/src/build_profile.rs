//! Detects a binary that was built without optimisation.

/// Returns the warning for commands whose speed matters, or `None` in an optimised build.
///
/// Debug assertions identify Cargo's dev profile. The optimisation level would not, because that
/// profile raises it for some crates.
pub(crate) fn unoptimised_warning() -> Option<&'static str> {
    cfg!(debug_assertions).then_some(
        "this binary is not optimised and runs slowly; for production and benchmarks, build it \
         with `cargo build --release`",
    )
}
