//! Reloads credentials when their files change.
//!
//! The files are read by path and compared by content, so a swapped symlink counts as a change. They are read before a
//! handshake and, while a connection is open, every second; no task outlives the connections.
//!
//! Invariant: invalid files replace nothing, and each new reason is logged once.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{
    credentials::{Contents, Credentials, Files},
    error::TlsError,
};

/// Time between two reads of the files.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long a handshake waits for a slow file system before it uses the current credentials.
const READ_MAX: Duration = Duration::from_millis(100);

/// An additional condition that credentials must meet.
type Requirement = Box<dyn Fn(&Credentials) -> Result<(), TlsError> + Send + Sync>;

/// Credentials that are reloaded when their files change, while in use. Clones share state.
#[derive(Clone)]
pub struct Certificates(Arc<Shared>);

struct Shared {
    files: Files,
    requirement: Requirement,
    current: watch::Sender<Arc<Credentials>>,
    read_at: Mutex<Instant>,
    /// Held during a read, so that an older read cannot replace a newer one.
    reading: Mutex<()>,
    /// Held by the one waiter that polls the files on behalf of all.
    polling: tokio::sync::Mutex<()>,
    rejection: Mutex<Option<TlsError>>,
}

impl std::fmt::Debug for Certificates {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Certificates").field(&self.0.files).field(&self.now()).finish()
    }
}

impl Certificates {
    /// Reads credentials from files.
    ///
    /// # Errors
    /// Fails like [`Credentials::read`].
    pub fn open(files: Files) -> Result<Self, TlsError> {
        Self::open_with(files, Box::new(|_| Ok(())))
    }

    pub(crate) fn open_with(files: Files, requirement: Requirement) -> Result<Self, TlsError> {
        let credentials = Credentials::read(&files)?;
        requirement(&credentials)?;
        Ok(Self(Arc::new(Shared {
            files,
            requirement,
            current: watch::Sender::new(Arc::new(credentials)),
            read_at: Mutex::new(Instant::now()),
            reading: Mutex::default(),
            polling: tokio::sync::Mutex::default(),
            rejection: Mutex::default(),
        })))
    }

    /// Returns the current credentials.
    #[must_use]
    pub fn now(&self) -> Arc<Credentials> {
        self.0.current.borrow().clone()
    }

    /// Returns why the last reload was rejected, or `None` if it was not.
    #[must_use]
    pub fn rejection(&self) -> Option<TlsError> {
        lock(&self.0.rejection).clone()
    }

    /// Reloads the files if they have changed and are valid. Returns whether it did. Blocks.
    ///
    /// # Errors
    /// Fails like [`Credentials::read`]. The current credentials then stay in use.
    pub fn read_again(&self) -> Result<bool, TlsError> {
        let _reading = lock(&self.0.reading);
        self.reload()
    }

    /// Returns the current credentials, after reloading the files if that is due.
    pub(crate) async fn fresh(&self) -> Arc<Credentials> {
        let is_due = {
            let mut read_at = lock(&self.0.read_at);
            (read_at.elapsed() >= INTERVAL).then(|| *read_at = Instant::now()).is_some()
        };
        if is_due {
            let this = self.clone();
            let read = move || this.0.reading.try_lock().is_ok_and(|_held| this.reload().is_ok());
            drop(timeout(READ_MAX, spawn_blocking(read)).await);
        }
        self.now()
    }

    /// Waits until other credentials have replaced `known`.
    pub(crate) async fn replaced(&self, known: &Arc<Credentials>) {
        let mut current = self.0.current.subscribe();
        let replaced = async { current.wait_for(|it| !Arc::ptr_eq(it, known)).await.is_ok() };
        let poll = async {
            let _polling = self.0.polling.lock().await;
            loop {
                let elapsed = lock(&self.0.read_at).elapsed();
                sleep(INTERVAL.saturating_sub(elapsed)).await;
                self.fresh().await;
            }
        };
        tokio::select! {
            _ = replaced => {}
            () = poll => {}
        }
    }

    fn reload(&self) -> Result<bool, TlsError> {
        let outcome = self.replace();
        let rejection = outcome.clone().err();
        let before = std::mem::replace(&mut *lock(&self.0.rejection), rejection.clone());
        match &outcome {
            Ok(true) => {
                tracing::info!(target: "quorate_tls::reload", "reloaded the certificate files")
            }
            Err(error) if before != rejection => {
                tracing::warn!(target: "quorate_tls::reload", %error, "the changed certificate files are invalid and ignored");
            }
            _ => {}
        }
        outcome
    }

    fn replace(&self) -> Result<bool, TlsError> {
        if Contents::read(&self.0.files)? == *self.now().contents() {
            return Ok(false);
        }
        let credentials = Credentials::read(&self.0.files)?;
        (self.0.requirement)(&credentials)?;
        self.0.current.send_replace(Arc::new(credentials));
        Ok(true)
    }
}

/// Locks a mutex and ignores poisoning: a panic cannot leave any of these values half-changed.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
