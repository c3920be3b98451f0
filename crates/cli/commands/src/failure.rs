//! The failure of a command: an exit code, one line, and hints.
//!
//! Owns the exit codes that scripts rely on. Must not know which command failed.

use std::{fmt, io, process::ExitCode};

/// Exit codes. Scripts rely on the numbers; success is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// The request was refused and changed nothing, or something local failed.
    Rejected = 1,
    /// The command line, or a file that it names, is invalid.
    Usage = 2,
    /// The requested object does not exist.
    NotFound = 3,
    /// No coordinator could serve the request; nothing was applied.
    Unavailable = 4,
    /// Whether the write was applied is not known.
    Unknown = 5,
    /// A lock or an allocation was lost while its command ran.
    LockLost = 6,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Why a command did not succeed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) exit: Exit,
    /// The error message, in one line.
    pub(crate) message: String,
    /// Advice for the user, one line each.
    pub(crate) hints: Vec<String>,
}

impl Failure {
    /// Creates a failure without hints.
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), hints: Vec::new() }
    }

    /// Creates a failure for an invalid command line, or an invalid file that it names.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(Exit::Usage, message)
    }

    /// Creates a failure for an object that does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(Exit::NotFound, message)
    }

    /// Creates a failure for a rejected request.
    pub(crate) fn rejected(message: impl Into<String>) -> Self {
        Self::new(Exit::Rejected, message)
    }

    /// Adds a hint.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hints.push(hint.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Returns whether the reader of the output closed its pipe, as `head` does. That does not count as
/// a failure.
pub(crate) fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    })
}

/// Returns the exit code and the text for standard error: `error: ...`, then hints. Line breaks in
/// an error are kept, such as those of an excerpt from an invalid file.
pub(crate) fn render(error: &anyhow::Error) -> (Exit, String) {
    // As in anyhow's own format, added context comes before the cause.
    let mut text = format!("error: {error:#}").trim_end().to_owned();
    let Some(failure) = error.downcast_ref::<Failure>() else { return (Exit::Rejected, text) };
    for hint in &failure.hints {
        text.push_str(&format!("\nhint: {}", hint.trim_end()));
    }
    (failure.exit, text)
}

#[cfg(test)]
mod tests {
    use anyhow::Context;

    use super::*;

    #[test]
    fn failures_keep_their_exit_code_under_context() {
        let failure = Failure::not_found("no network \"a\"").hint("list them");
        let error = Err::<(), _>(failure).context("cannot show it").unwrap_err();
        let (exit, text) = render(&error);
        assert_eq!(exit, Exit::NotFound);
        assert_eq!(text, "error: cannot show it: no network \"a\"\nhint: list them");
    }

    #[test]
    fn errors_keep_their_lines() {
        let toml =
            "TOML parse error at line 4, column 1\n  |\n4 | a = 3\n  | ^\nunknown field `a`\n";
        let (exit, text) = render(&anyhow::anyhow!(toml));
        assert_eq!(exit, Exit::Rejected);
        assert_eq!(text, format!("error: {}", toml.trim_end()));
    }

    #[test]
    fn a_broken_pipe_is_found_under_context() {
        let error = anyhow::Error::from(io::Error::from(io::ErrorKind::BrokenPipe)).context("x");
        assert!(is_broken_pipe(&error));
        assert!(!is_broken_pipe(&anyhow::anyhow!("x")));
    }
}
