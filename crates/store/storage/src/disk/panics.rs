//! A panic boundary around sled, which panics on corruption and disk failures. A panic becomes an
//! ordinary error, and is not printed.
//!
//! Wraps the process's panic hook: a panic inside a fenced call is returned to the caller. All
//! other panics, including those on sled's own threads, go to the previous hook. Must not know what
//! is called.

use std::{
    cell::{Cell, RefCell},
    io,
    panic::{self, AssertUnwindSafe, PanicHookInfo, catch_unwind},
    sync::Once,
    thread,
};

thread_local! {
    /// Whether this thread is inside a fenced call.
    static IN_CALL: Cell<bool> = const { Cell::new(false) };
    /// The source location of the call's panic.
    static PLACE: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// An error or a panic from a call into sled.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("{0}")]
    Sled(sled::Error),
    #[error("sled panicked in {what}: {message}")]
    Panic { what: String, message: String },
}

impl From<Fault> for io::Error {
    fn from(fault: Fault) -> Self {
        match fault {
            Fault::Sled(sled::Error::Io(error)) => os_error(&error).unwrap_or(error),
            fault => io::Error::new(io::ErrorKind::InvalidData, fault),
        }
    }
}

/// Recovers the OS error from an error that sled has cloned through its debug format.
fn os_error(error: &io::Error) -> Option<io::Error> {
    let text = error.to_string();
    let (code, _) = text.split_once("Os { code: ")?.1.split_once(',')?;
    Some(io::Error::from_raw_os_error(code.parse().ok()?))
}

/// Installs the hook that silences panics in fenced calls. Must precede the first call. Idempotent.
pub(super) fn install_panic_hook() {
    static KEPT: Once = Once::new();
    // A panicking thread cannot change the hook.
    if thread::panicking() {
        return;
    }
    KEPT.call_once(wrap_hook);
}

fn wrap_hook() {
    let others = panic::take_hook();
    panic::set_hook(Box::new(
        move |panic| if IN_CALL.get() { note_place(panic) } else { others(panic) },
    ));
}

/// Calls sled and turns a panic into an error.
pub(super) fn catch_panic<T>(
    what: &str,
    call: impl FnOnce() -> sled::Result<T>,
) -> Result<T, Fault> {
    let outer = IN_CALL.replace(true);
    let called = catch_unwind(AssertUnwindSafe(call));
    IN_CALL.set(outer);
    match called {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(Fault::Sled(error)),
        Err(panic) => {
            let mut message = panic
                .downcast_ref::<String>()
                .cloned()
                .or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string))
                .unwrap_or_else(|| "no message".to_owned());
            if let Ok(Some(place)) = PLACE.try_with(RefCell::take) {
                message.push_str(&format!(" ({place})"));
            }
            Err(Fault::Panic { what: what.to_owned(), message })
        }
    }
}

fn note_place(panic: &PanicHookInfo<'_>) {
    let place = panic.location().map(ToString::to_string);
    // The thread-local is unavailable while the thread exits.
    let noted = PLACE.try_with(|noted| noted.replace(place));
    drop(noted);
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[test]
    fn an_error_of_a_writer_thread_reads_like_the_original() {
        let full = || io::Error::from_raw_os_error(28);
        let error = sled::Error::Io(full());
        for error in [error.clone(), error] {
            assert_eq!(io::Error::from(Fault::Sled(error)).to_string(), full().to_string());
        }
    }

    /// One test: the hook belongs to the whole process.
    #[test]
    fn only_panics_outside_of_calls_are_printed() {
        // From here on no other test changes the hook.
        install_panic_hook();
        let printed = Arc::new(Mutex::new(Vec::new()));
        let captured = printed.clone();
        panic::set_hook(Box::new(move |panic| {
            let message = panic.payload().downcast_ref::<&str>().map(ToString::to_string);
            captured.lock().unwrap().extend(message);
        }));
        wrap_hook();
        let fault = catch_panic::<()>("open", || panic!("in a call")).unwrap_err().to_string();
        assert!(fault.starts_with("sled panicked in open: in a call ("), "{fault}");
        assert!(fault.contains("panics.rs:"), "{fault}");
        let outside = thread::spawn(|| panic!("outside")).join();
        assert!(outside.is_err());
        assert_eq!(catch_panic("get", || Ok(1)).unwrap(), 1);
        let after = catch_unwind(|| panic!("afterwards"));
        assert!(after.is_err());
        let printed = printed.lock().unwrap();
        let ours = |text: &&String| ["in a call", "outside", "afterwards"].contains(&text.as_str());
        assert_eq!(printed.iter().filter(ours).collect::<Vec<_>>(), ["outside", "afterwards"]);
    }
}
