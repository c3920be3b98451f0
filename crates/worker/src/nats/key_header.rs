//! A message's key in NATS headers: as text where that is safe, else in base64.

use async_nats::{HeaderMap, HeaderName, HeaderValue};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;

const TEXT: &str = "Message-Key";
const BASE64: &str = "Message-Key-Base64";

pub(super) fn insert(headers: &mut HeaderMap, key: &[u8]) {
    // Servers find their own headers by a substring search, and clients trim values.
    let is_safe =
        |it: &&str| !it.contains("Nats-") && !it.contains(char::is_control) && it.trim() == *it;
    match str::from_utf8(key).ok().filter(is_safe) {
        Some("") => {}
        Some(text) => headers.insert(TEXT, text),
        None => headers.insert(BASE64, STANDARD.encode(key)),
    }
}

pub(super) fn get(headers: &HeaderMap) -> Bytes {
    find(|name| headers.get(name).map(|value| value.as_str().as_bytes()))
}

/// Parses a header block, skipping malformed lines.
pub(super) fn parse(block: &[u8]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for line in String::from_utf8_lossy(block).lines().skip(1) {
        if let Some((name, value)) = line.split_once(':')
            && let (Ok(name), Ok(value)) =
                (name.parse::<HeaderName>(), value.trim().parse::<HeaderValue>())
        {
            headers.append(name, value);
        }
    }
    headers
}

fn find<'a>(header: impl Fn(&'static str) -> Option<&'a [u8]>) -> Bytes {
    let key = header(TEXT).map(Vec::from).or_else(|| STANDARD.decode(header(BASE64)?).ok());
    key.unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_survives() {
        for key in [&b""[..], b"ann", "é".as_bytes(), b" a", b"a\r\nb", b"\xff", b"Nats-Msg-Id: 1"]
        {
            let mut headers = HeaderMap::new();
            insert(&mut headers, key);
            let lines = headers.iter().map(|(name, values)| format!("{name}: {}\r\n", values[0]));
            let block = lines.collect::<Vec<_>>().concat();
            assert!(!block.contains("Nats-"), "{block}");
            assert_eq!(
                [get(&headers), get(&parse(format!("NATS/1.0\r\n{block}").as_bytes()))],
                [key, key]
            );
        }
    }
}
