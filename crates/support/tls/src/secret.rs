//! Bearer tokens, which authenticate a client without a certificate.

use std::{fmt, str::FromStr};

use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom as _, SystemRandom},
};

use crate::error::TlsError;

/// A bearer token: an account name and 256 random bits, written as `alice:0123...`. Anyone who has
/// it can authenticate as the account.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    account: String,
    random: [u8; 32],
}

impl Secret {
    /// Generates a random token for `account`.
    ///
    /// # Errors
    /// Fails if the system's random number generator fails.
    pub fn generate(account: &str) -> Result<Self, TlsError> {
        let mut random = [0; 32];
        let filled = SystemRandom::new().fill(&mut random);
        filled
            .map_err(|_| TlsError::Invalid("the system's random number generator failed".into()))?;
        Ok(Self { account: account.to_owned(), random })
    }

    /// Returns the name of the token's account.
    #[must_use]
    pub fn account(&self) -> &str {
        &self.account
    }

    /// Returns the hash of the random bits. It is safe to store, since 256 random bits cannot be
    /// recovered from their hash.
    #[must_use]
    pub fn sha256(&self) -> [u8; 32] {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, &self.random).as_ref());
        hash
    }

    /// Returns the token as text, including the secret. Show it only once, to its holder.
    #[must_use]
    pub fn reveal(&self) -> String {
        let digits = self.random.iter().map(|byte| format!("{byte:02x}"));
        format!("{}:{}", self.account, digits.collect::<String>())
    }
}

/// Omits the secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").field("account", &self.account).finish_non_exhaustive()
    }
}

impl FromStr for Secret {
    type Err = TlsError;

    /// Parses a token. Errors never quote the input.
    fn from_str(text: &str) -> Result<Self, TlsError> {
        let invalid = || {
            TlsError::Invalid(
                "a token is an account's name, a colon and 64 hexadecimal digits".into(),
            )
        };
        let (account, digits) = text.rsplit_once(':').ok_or_else(invalid)?;
        let is_valid = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        if account.is_empty() || !is_valid {
            return Err(invalid());
        }
        let mut random = [0; 32];
        for (at, byte) in random.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&digits[2 * at..2 * at + 2], 16).map_err(|_| invalid())?;
        }
        Ok(Self { account: account.to_owned(), random })
    }
}
