//! The types that can be written as the value of an entry.

use std::borrow::Cow;

use bytes::{Bytes, BytesMut};

/// Text or bytes, owned or borrowed.
///
/// ```no_run
/// # async fn example(client: quorate_client::Client, name: String) -> Result<(), quorate_client::Error> {
/// client.put("users/17", name.trim()).await?;
/// client.put("users/18", name).await?;
/// # Ok(())
/// # }
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither text nor bytes",
    note = "for numbers and other serde types, use `client.values::<T>(prefix).put(key, &value)`"
)]
pub trait IntoValue {
    /// Converts the value, and copies it if it is borrowed.
    fn into_value(self) -> Bytes;
}

macro_rules! into_value {
    (|$value:ident: $($type:ty),*| $bytes:expr) => {$(
        impl IntoValue for $type {
            fn into_value(self) -> Bytes {
                let $value = self;
                $bytes
            }
        }
    )*};
}

into_value!(|value: Bytes| value);
into_value!(|value: &Bytes| value.clone());
into_value!(|value: String, Vec<u8>, Box<[u8]>, BytesMut| value.into());
into_value!(|value: &str, &String| Bytes::copy_from_slice(value.as_bytes()));
into_value!(|value: &[u8], &Vec<u8>| Bytes::copy_from_slice(value));
into_value!(|value: Cow<'_, str>, Cow<'_, [u8]>| value.into_owned().into());

impl<const N: usize> IntoValue for &[u8; N] {
    fn into_value(self) -> Bytes {
        Bytes::copy_from_slice(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn borrowed_values_of_any_lifetime_are_accepted() {
        let line = String::from(" ada ");
        assert_eq!(line.trim().into_value(), "ada");
        assert_eq!(line.as_bytes()[1..4].into_value(), "ada");
        assert_eq!(String::from_utf8_lossy(b"ada").into_value(), b"ada".into_value());
    }

    #[test]
    fn an_owned_value_is_not_copied() {
        let value = vec![7_u8; 64];
        let address = value.as_ptr();
        assert_eq!(value.into_value().as_ptr(), address);
    }
}
