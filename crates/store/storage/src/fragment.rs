//! Stores values of any size in a database of small values, as one or more pieces under consecutive
//! keys.
//!
//! ```text
//! key 0x0000 | total length, u32 | bytes ...
//! key 0x0001 | bytes ...
//! ```

use std::io;

use bytes::{Bytes, BytesMut};

use crate::disk::{Database, VALUE_BYTES_MAX};

/// Size of a piece. It is small, because sled keeps a few hundred nodes in memory regardless of its
/// cache size, each with up to 16 values. Stored pieces may have any size.
const PIECE_BYTES: usize = 8 << 10;
const _: () = assert!(PIECE_BYTES <= VALUE_BYTES_MAX);

/// Size of the length prefix in the first piece.
pub(crate) const LENGTH_BYTES: usize = 4;

/// The largest value that needs only one piece.
pub(crate) const FIRST_PIECE_BYTES: usize = PIECE_BYTES - LENGTH_BYTES;

/// The largest value.
const BYTES_MAX: usize = PIECE_BYTES * u16::MAX as usize - LENGTH_BYTES;

/// Returns the pieces of a value, each with its key.
///
/// # Errors
/// Fails if the value is larger than [`BYTES_MAX`].
pub(crate) fn split(key: &[u8], value: &[u8]) -> io::Result<Vec<(Vec<u8>, Bytes)>> {
    let Some(length) = u32::try_from(value.len()).ok().filter(|_| value.len() <= BYTES_MAX) else {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the value is too large to store"));
    };
    let (first, rest) = value.split_at(value.len().min(FIRST_PIECE_BYTES));
    let mut pieces = vec![(piece_key(key, 0), [&length.to_le_bytes(), first].concat().into())];
    for (piece, number) in rest.chunks(PIECE_BYTES).zip(1..=u16::MAX) {
        pieces.push((piece_key(key, number), Bytes::copy_from_slice(piece)));
    }
    Ok(pieces)
}

/// Reads a value. Returns `None` if the value or any of its pieces is missing.
pub(crate) fn get(db: &dyn Database, key: &[u8]) -> io::Result<Option<Bytes>> {
    let Some(mut first) = db.get(&piece_key(key, 0))? else { return Ok(None) };
    let Some(length) = length(&mut first) else { return Ok(None) };
    let mut value = BytesMut::from(first);
    let mut number = 1;
    while value.len() < length {
        match db.get(&piece_key(key, number))?.filter(|piece| !piece.is_empty()) {
            Some(piece) => value.extend_from_slice(&piece),
            None => return Ok(None),
        }
        let Some(next) = number.checked_add(1) else { return Ok(None) };
        number = next;
    }
    Ok((value.len() == length).then(|| value.freeze()))
}

/// A value found by [`scan`].
pub(crate) struct Found {
    /// The key, without the piece number.
    pub(crate) key: Bytes,
    /// `None` if pieces are missing.
    pub(crate) value: Option<Bytes>,
}

/// Calls `take` with every value whose key begins with `prefix`, in key order. All keys with the
/// prefix have the same length. Holds one value at a time.
pub(crate) fn scan<E: From<io::Error>>(
    db: &dyn Database,
    prefix: u8,
    mut take: impl FnMut(Found) -> Result<(), E>,
) -> Result<(), E> {
    let (mut from, to) = (vec![prefix], [prefix + 1]);
    let mut open: Option<(Bytes, Vec<Bytes>)> = None;
    loop {
        let page = db.scan(&from, &to, 16)?;
        let Some((last, _)) = page.last() else { break };
        from = [last, &[0][..]].concat();
        for (key, piece) in page {
            let key = key.slice(..key.len().saturating_sub(2));
            match &mut open {
                Some((open_key, pieces)) if *open_key == key => pieces.push(piece),
                _ => {
                    if let Some(done) = open.replace((key, vec![piece])) {
                        take(join(done))?;
                    }
                }
            }
        }
    }
    open.map_or(Ok(()), |last| take(join(last)))
}

fn join((key, mut parts): (Bytes, Vec<Bytes>)) -> Found {
    let length = length(&mut parts[0]);
    let value = if parts.len() == 1 { parts.remove(0) } else { parts.concat().into() };
    let value = length.filter(|&length| length == value.len()).map(|_| value);
    Found { key, value }
}

/// Removes the length prefix from the first piece, and returns the length.
fn length(first: &mut Bytes) -> Option<usize> {
    let length = first.first_chunk::<LENGTH_BYTES>().copied()?;
    let _ = first.split_to(LENGTH_BYTES);
    usize::try_from(u32::from_le_bytes(length)).ok()
}

fn piece_key(key: &[u8], number: u16) -> Vec<u8> {
    [key, &number.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn values_of_all_sizes_come_back() {
        let db = MemoryDisk::new().open("x").unwrap();
        let single = PIECE_BYTES - LENGTH_BYTES;
        let sizes = [0, 1, single, single + 1, single + PIECE_BYTES, 300_000];
        for (n, size) in (0u8..).zip(sizes) {
            for (key, piece) in split(&[7, n], &vec![n; size]).unwrap() {
                assert!(piece.len() <= PIECE_BYTES);
                db.put(&key, piece).unwrap();
            }
            assert_eq!(get(&*db, &[7, n]).unwrap().unwrap(), vec![n; size]);
        }
        let mut seen = Vec::new();
        scan::<io::Error>(&*db, 7, |found| {
            seen.push((found.key[1], found.value.unwrap().len()));
            Ok(())
        })
        .unwrap();
        assert_eq!(seen, (0u8..).zip(sizes).collect::<Vec<_>>());
    }

    #[test]
    fn a_missing_piece_is_noticed() {
        let db = MemoryDisk::new().open("x").unwrap();
        let mut pieces = split(b"a1", &vec![1; 3 * PIECE_BYTES]).unwrap();
        pieces.pop();
        pieces.into_iter().for_each(|(key, piece)| db.put(&key, piece).unwrap());
        assert_eq!(get(&*db, b"a1").unwrap(), None);
        let mut missing = 0;
        scan::<io::Error>(&*db, b'a', |found| {
            missing += usize::from(found.value.is_none());
            Ok(())
        })
        .unwrap();
        assert_eq!(missing, 1);
    }
}
