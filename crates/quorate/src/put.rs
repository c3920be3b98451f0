//! [`Client::put`], which also takes borrowed values.
//!
//! The released `put` takes any `Into<Bytes>`, and generic callers depend on that. No trait can accept all of those and a
//! `&str` of any lifetime too, because `&'static str` is one of them and lifetimes do not select an implementation.

use bytes::Bytes;
use quorate_client::{Call, IntoKey, keys::records::Put};

use crate::Client;

/// A value for [`Client::put`]: anything that converts into [`Bytes`], or a `&String`, `&Vec<u8>` or `&Bytes`.
///
/// The compiler infers `Marker`, which only keeps the implementations apart.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither text nor bytes",
    note = "for numbers and other serde types, use `client.values::<T>(prefix).put(key, &value)`"
)]
pub trait IntoValue<Marker> {
    /// Converts the value, and copies it if it is borrowed.
    fn into_value(self) -> Bytes;
}

#[diagnostic::do_not_recommend]
impl<T: Into<Bytes>> IntoValue<Bytes> for T {
    fn into_value(self) -> Bytes {
        self.into()
    }
}

macro_rules! borrowed_value {
    ($($type:ty),*) => {$(
        impl IntoValue<()> for &$type {
            fn into_value(self) -> Bytes {
                self.clone().into()
            }
        }
    )*};
}
borrowed_value!(String, Vec<u8>, Bytes);

impl Client {
    /// Writes an entry, like [`RawClient::put`](crate::store::RawClient::put). The value may also be a borrowed `String`.
    /// A `&str` that is not a literal needs `to_owned()`.
    ///
    /// ```no_run
    /// # async fn example(client: quorate::Client, name: String) -> Result<(), quorate::Error> {
    /// client.put("users/17", &name).await?;
    /// client.put("users/18", name.trim().to_owned()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn put<Marker>(&self, key: impl IntoKey, value: impl IntoValue<Marker>) -> Call<Put> {
        self.raw.put(key, value.into_value())
    }
}
