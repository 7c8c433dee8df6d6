//! The backup format: the store, the history and the ledger in one checksummed stream.
//!
//! A header line names the format. Each record follows as a length-prefixed key and value. The
//! trailer holds the record count and the SHA-256 of everything before it, which detects truncation
//! and corruption.

use std::io::{self, ErrorKind, Read, Write};

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use thiserror::Error;

/// The start of every backup. The number of its format follows.
pub const HEAD: &[u8] = b"roundsman backup ";
/// The format of this version's backups; one with a higher number is refused.
const FORMAT: u32 = 2;
/// The key length that marks the trailer.
const END: u32 = u32::MAX;
/// A longer key indicates corruption.
const KEY_MAX: u32 = 1 << 20;

pub type Pair = (Vec<u8>, Vec<u8>);

/// A piece of the history file with its offset.
pub type Piece = (u64, Vec<u8>);

/// A record whose key is this and an offset holds a [`Piece`]. No store key starts so.
const HISTORY: &[u8] = b"\xffhistory";

/// A record with this key holds chunks of the ledger.
pub(crate) const LEDGER: &[u8] = b"\xffledger";

pub(crate) fn history_record((at, bytes): Piece) -> Pair {
    ([HISTORY, &at.to_be_bytes()].concat(), bytes)
}

/// The offset in the history file, unless this is the key of a store record.
pub(crate) fn history_offset(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(
        key.strip_prefix(HISTORY)?.try_into().ok()?,
    ))
}

#[derive(Debug, Error)]
pub enum InvalidBackup {
    /// The header is missing.
    #[error("not a backup written by `roundsman backup`")]
    Foreign,
    /// A newer version wrote it.
    #[error(
        "the backup has format {0}, but this version reads up to format {FORMAT}; restore \
             it with the version that wrote it or a newer one"
    )]
    Newer(u32),
    /// The backup is truncated or its checksum does not match.
    #[error(
        "the backup is truncated or damaged after {0} records and was not used; use \
             another copy or another backup"
    )]
    Damaged(u64),
    #[error(transparent)]
    Unreadable(#[from] io::Error),
}

/// Writes `records` to `out` and returns their number.
///
/// # Errors
/// If reading a record or writing fails. The output is then incomplete.
pub fn write(records: impl Iterator<Item = io::Result<Pair>>, out: impl Write) -> io::Result<u64> {
    let mut out = Hashing::new(out);
    out.write_all(HEAD)?;
    out.write_all(format!("{FORMAT}\n").as_bytes())?;

    let mut count = 0_u64;
    for record in records {
        let (key, value) = record?;
        for part in [key, value] {
            let length = u32::try_from(part.len()).map_err(|_| ErrorKind::FileTooLarge)?;
            out.write_all(&length.to_be_bytes())?;
            out.write_all(&part)?;
        }
        count += 1;
    }

    out.write_all(&END.to_be_bytes())?;
    out.write_all(&count.to_be_bytes())?;
    let sum = out.sum.finish();
    out.inner.write_all(sum.as_ref())?;
    out.inner.flush()?;
    Ok(count)
}

/// Passes each record to `take` and returns their number. The records are verified only once this
/// function returns `Ok`.
///
/// # Errors
/// If the backup is incomplete or has an unknown format, or if `take` fails.
pub fn read<E: From<InvalidBackup>>(
    from: impl Read,
    mut take: impl FnMut(Pair) -> Result<(), E>,
) -> Result<u64, E> {
    let mut from = Hashing::new(from);
    read_header(&mut from)?;
    let mut count = 0;
    while let Some(pair) = next(&mut from).map_err(|error| read_error(error, count))? {
        take(pair)?;
        count += 1;
    }
    read_trailer(from, count).map_err(|error| read_error(error, count))?;
    Ok(count)
}

fn read_error(error: io::Error, count: u64) -> InvalidBackup {
    match error.kind() {
        ErrorKind::UnexpectedEof | ErrorKind::InvalidData => InvalidBackup::Damaged(count),
        _ => InvalidBackup::Unreadable(error),
    }
}

fn read_header(from: &mut impl Read) -> Result<(), InvalidBackup> {
    let mut head = [0; HEAD.len()];
    match from.read_exact(&mut head) {
        Ok(()) if head == HEAD => {}
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => return Err(error.into()),
        Ok(()) | Err(_) => return Err(InvalidBackup::Foreign),
    }
    let mut format = 0_u32;
    loop {
        let mut digit = [0];
        from.read_exact(&mut digit)
            .map_err(|error| read_error(error, 0))?;
        match digit[0] {
            b'\n' if format > FORMAT => return Err(InvalidBackup::Newer(format)),
            b'\n' => return Ok(()),
            b'0'..=b'9' if format < 1_000 => format = format * 10 + u32::from(digit[0] - b'0'),
            _ => return Err(InvalidBackup::Foreign),
        }
    }
}

fn next(from: &mut impl Read) -> io::Result<Option<Pair>> {
    let length = number(from)?;
    if length == END {
        return Ok(None);
    }
    if length > KEY_MAX {
        return Err(ErrorKind::InvalidData.into());
    }
    let key = bytes(from, length)?;
    let length = number(from)?;
    Ok(Some((key, bytes(from, length)?)))
}

fn number(from: &mut impl Read) -> io::Result<u32> {
    let mut number = [0; 4];
    from.read_exact(&mut number)?;
    Ok(u32::from_be_bytes(number))
}

/// Allocates only as data arrives, because a corrupt length can be up to 4 GiB.
fn bytes(from: &mut impl Read, length: u32) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(u64::from(length)).read_to_end(&mut bytes)?;
    if bytes.len() == length as usize {
        Ok(bytes)
    } else {
        Err(ErrorKind::UnexpectedEof.into())
    }
}

fn read_trailer(mut from: Hashing<impl Read>, count: u64) -> io::Result<()> {
    let mut counted = [0; 8];
    from.read_exact(&mut counted)?;
    let expected = from.sum.finish();
    let mut sum = [0; SHA256_OUTPUT_LEN];
    from.inner.read_exact(&mut sum)?;
    let is_over = from.inner.read(&mut [0])? == 0;
    if is_over && u64::from_be_bytes(counted) == count && sum == expected.as_ref() {
        Ok(())
    } else {
        Err(ErrorKind::InvalidData.into())
    }
}

struct Hashing<T> {
    inner: T,
    sum: Context,
}

impl<T> Hashing<T> {
    fn new(inner: T) -> Self {
        let sum = Context::new(&SHA256);
        Self { inner, sum }
    }
}

impl<T: Read> Read for Hashing<T> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let length = self.inner.read(into)?;
        self.sum.update(&into[..length]);
        Ok(length)
    }
}

impl<T: Write> Write for Hashing<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = self.inner.write(bytes)?;
        self.sum.update(&bytes[..length]);
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs() -> Vec<Pair> {
        let pair = |n: u8| (vec![n; 3], vec![n; usize::from(n) * 40]);
        (0..5).map(pair).collect()
    }

    fn written() -> Vec<u8> {
        let mut bytes = Vec::new();
        write(pairs().into_iter().map(Ok), &mut bytes).unwrap();
        bytes
    }

    fn back(bytes: &[u8]) -> Result<Vec<Pair>, InvalidBackup> {
        let mut pairs = Vec::new();
        read(bytes, |pair| {
            pairs.push(pair);
            Ok::<_, InvalidBackup>(())
        })?;
        Ok(pairs)
    }

    #[test]
    fn records_round_trip() {
        assert_eq!(back(&written()).unwrap(), pairs());
    }

    #[test]
    fn format_1_is_still_read() {
        let mut bytes = b"roundsman backup 1\n\0\0\0\x01k\0\0\0\x01v\xff\xff\xff\xff".to_vec();
        bytes.extend(1_u64.to_be_bytes());
        bytes.extend(ring::digest::digest(&SHA256, &bytes).as_ref());
        assert_eq!(back(&bytes).unwrap(), [(b"k".to_vec(), b"v".to_vec())]);
    }

    #[test]
    fn a_backup_that_lost_or_changed_any_byte_is_refused() {
        let whole = written();
        for length in 0..whole.len() {
            assert!(back(&whole[..length]).is_err(), "cut to {length}");
        }
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(back(&changed).is_err(), "byte {at}");
        }
        assert!(back(&[&whole[..], b"x"].concat()).is_err());
    }

    #[test]
    fn a_newer_format_is_distinguished_from_an_unrelated_file() {
        let newer = [HEAD, b"3\nwhatever"].concat();
        assert!(matches!(back(&newer), Err(InvalidBackup::Newer(3))));
        let strange = back(b"targets: [{ name: a, tcp: 10.0.0.1:1 }]");
        assert!(matches!(strange, Err(InvalidBackup::Foreign)));
        assert!(matches!(back(b""), Err(InvalidBackup::Foreign)));
    }
}
