//! The bearer token that a client sends with each request, reloaded when its file changes.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use http::HeaderValue;
use parking_lot::Mutex;
use quorate_platform::log;
use quorate_tls::{Secret, TlsError};

/// How long a token is cached before the file is read again.
const FRESH: Duration = Duration::from_secs(5);

/// A token file with its cached `Authorization` header.
#[derive(Debug)]
pub(crate) struct TokenFile {
    path: PathBuf,
    /// The time of the last read, and the header value with the token.
    read: Mutex<(Instant, Arc<HeaderValue>)>,
}

impl TokenFile {
    /// Loads the token from `path`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or has no valid token.
    pub(crate) fn open(path: PathBuf) -> Result<Self, TlsError> {
        let read = Mutex::new((Instant::now(), Arc::new(header(&path)?)));
        Ok(Self { path, read })
    }

    /// Returns the `Authorization` header value, reloading a stale one. Keeps the previous token if
    /// the file has become invalid.
    pub(crate) fn header(&self) -> Arc<HeaderValue> {
        let mut read = self.read.lock();
        if read.0.elapsed() > FRESH {
            read.0 = Instant::now();
            match header(&self.path) {
                Ok(new) if new != *read.1 => read.1 = Arc::new(new),
                Ok(_) => {}
                Err(error) => {
                    log::warn!(%error, "cannot reload the token; keeping the previous one")
                }
            }
        }
        read.1.clone()
    }
}

fn header(path: &Path) -> Result<HeaderValue, TlsError> {
    let invalid = |why: String| TlsError::File { file: path.display().to_string(), why };
    let text = fs::read_to_string(path).map_err(|error| invalid(error.to_string()))?;
    let secret = text.trim().parse::<Secret>().map_err(|error| invalid(error.to_string()))?;
    let header = HeaderValue::from_str(&format!("Bearer {}", secret.reveal()));
    let mut header = header.map_err(|error| invalid(error.to_string()))?;
    header.set_sensitive(true);
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_token_counts_and_what_is_none_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("token");
        let write = |text: &str| fs::write(&path, text).unwrap();
        let [first, second] = [(); 2].map(|()| Secret::generate("alice").unwrap().reveal());
        write("alice");
        let refused = TokenFile::open(path.clone()).unwrap_err().to_string();
        assert!(refused.contains("token: a token is an account's name"), "{refused}");
        write(&format!("{first}\n"));
        let file = TokenFile::open(path.clone()).unwrap();
        assert_eq!(*file.header(), format!("Bearer {first}"));
        for (text, expected) in [("", &first), (&*second, &second)] {
            write(text);
            file.read.lock().0 -= 2 * FRESH;
            assert_eq!(*file.header(), format!("Bearer {expected}"));
        }
    }
}
