//! Binary encoding: varints, tagged fields, and lengths that are checked before allocating.
//!
//! A record is a list of fields, each encoded as `tag, length, bytes`. A reader skips unknown tags, so a
//! newer writer never breaks an older reader. Numbers are LEB128. The callers define what each field means.

use thiserror::Error;

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DecodeError {
    #[error("unexpected end of data: {got} bytes left, {need} needed")]
    Truncated {
        /// How many bytes were left.
        got: usize,
        /// How many bytes the next value needs.
        need: usize,
    },
    /// A number has more than 64 bits.
    #[error("number exceeds 64 bits")]
    TooLong,
    /// Text is not UTF-8.
    #[error("text is not valid UTF-8")]
    NotText,
    /// A value outside its range.
    #[error("unsupported {what}: {value}")]
    Unknown { what: &'static str, value: u64 },
    /// A record lacks a field that it must have.
    #[error("field {0} is missing")]
    Missing(&'static str),
}

/// Appends values to a buffer.
#[derive(Clone, Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    /// Appends a number in 1 to 10 bytes (LEB128).
    pub fn number(&mut self, mut n: u64) {
        while n >= 0x80 {
            self.0
                .push(u8::try_from(n & 0x7f).expect("seven bits") | 0x80);
            n >>= 7;
        }
        self.0.push(u8::try_from(n).expect("below 128"));
    }

    /// Appends a signed number in zigzag encoding, which keeps numbers near zero short.
    pub fn signed(&mut self, n: i64) {
        self.number((n.cast_unsigned() << 1) ^ (n >> 63).cast_unsigned());
    }

    /// Appends bytes without a length prefix; the reader must know the length.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// How many bytes are written so far.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the length of `bytes`, and then the bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    /// Appends a field (tag, length and content) that holds a number.
    pub fn field_number(&mut self, tag: u64, n: u64) {
        self.number(tag);
        // Computing the length saves the allocation that `field` needs.
        self.number(u64::from((n | 1).ilog2() / 7 + 1));
        self.number(n);
    }

    /// Appends a field (tag, length and content) that holds text or bytes.
    pub fn field_bytes(&mut self, tag: u64, bytes: &[u8]) {
        self.number(tag);
        self.bytes(bytes);
    }

    /// Appends a field (tag, length and content) whose content `fill` writes.
    pub fn field(&mut self, tag: u64, fill: impl FnOnce(&mut Self)) {
        let mut inner = Self::new();
        fill(&mut inner);
        self.field_bytes(tag, &inner.0);
    }

    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// Takes values from the front of a slice.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A number as [`Writer::number`] wrote it.
    #[inline]
    pub fn number(&mut self) -> Result<u64, DecodeError> {
        // Most tags and lengths take one byte, and a pass over all targets reads millions of them.
        if let [byte @ 0..0x80, rest @ ..] = self.0 {
            self.0 = rest;
            return Ok(u64::from(*byte));
        }
        self.long_number()
    }

    fn long_number(&mut self) -> Result<u64, DecodeError> {
        let mut n = 0_u64;
        for shift in (0..70).step_by(7) {
            let (&b, rest) = self
                .0
                .split_first()
                .ok_or(DecodeError::Truncated { got: 0, need: 1 })?;
            self.0 = rest;
            let part = u64::from(b & 0x7f);
            if shift == 63 && part > 1 {
                return Err(DecodeError::TooLong);
            }
            n |= part << shift;
            if b < 0x80 {
                return Ok(n);
            }
        }
        Err(DecodeError::TooLong)
    }

    pub fn signed(&mut self) -> Result<i64, DecodeError> {
        let n = self.number()?;
        Ok((n >> 1).cast_signed() ^ -((n & 1).cast_signed()))
    }

    /// Reads a number and converts it to `T`. If the number does not fit, the error refers to it as `what`.
    pub fn small<T: TryFrom<u64>>(&mut self, what: &'static str) -> Result<T, DecodeError> {
        let value = self.number()?;
        T::try_from(value).map_err(|_| DecodeError::Unknown { what, value })
    }

    /// The next `count` bytes, without a length prefix.
    #[inline]
    pub fn raw(&mut self, count: usize) -> Result<&'a [u8], DecodeError> {
        if count > self.0.len() {
            return Err(DecodeError::Truncated {
                got: self.0.len(),
                need: count,
            });
        }
        let (taken, rest) = self.0.split_at(count);
        self.0 = rest;
        Ok(taken)
    }

    /// The number of bytes left to read. A decoded element count that exceeds it cannot be valid.
    #[must_use]
    pub const fn left(&self) -> usize {
        self.0.len()
    }

    /// Reads length-prefixed bytes. The result is borrowed, so a forged length cannot cause an allocation.
    #[inline]
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let need = usize::try_from(self.number()?).map_err(|_| DecodeError::TooLong)?;
        self.raw(need)
    }

    /// Reads length-prefixed UTF-8 text.
    pub fn text(&mut self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.bytes()?).map_err(|_| DecodeError::NotText)
    }

    pub fn rest_text(&self) -> Result<&'a str, DecodeError> {
        std::str::from_utf8(self.0).map_err(|_| DecodeError::NotText)
    }

    /// The next field of a record: its tag and a reader over its content. `None` at the end.
    #[inline]
    pub fn field(&mut self) -> Result<Option<(u64, Self)>, DecodeError> {
        if self.is_empty() {
            return Ok(None);
        }
        let tag = self.number()?;
        Ok(Some((tag, Self(self.bytes()?))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_survive_an_encode_decode_round_trip() {
        for n in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut w = Writer::new();
            w.number(n);
            assert_eq!(Reader::new(&w.finish()).number(), Ok(n));
        }
        for n in [0, -1, 1, i64::MIN, i64::MAX] {
            let mut w = Writer::new();
            w.signed(n);
            assert_eq!(Reader::new(&w.finish()).signed(), Ok(n));
        }
    }

    #[test]
    fn a_length_that_exceeds_the_input_is_reported_as_truncated_data() {
        let mut w = Writer::new();
        w.number(u64::MAX / 2);
        let bytes = w.finish();
        assert!(matches!(
            Reader::new(&bytes).bytes(),
            Err(DecodeError::Truncated { got: 0, .. })
        ));
    }

    #[test]
    fn an_unknown_field_is_skipped_whole() {
        let mut w = Writer::new();
        w.field_bytes(99, b"from the future");
        w.field_number(1, 7);
        let bytes = w.finish();
        let mut r = Reader::new(&bytes);
        let mut seen = Vec::new();
        while let Some((tag, mut content)) = r.field().expect("well formed") {
            if tag == 1 {
                seen.push(content.number().expect("a number"));
            }
        }
        assert_eq!(seen, [7]);
    }

    #[test]
    fn a_number_of_eleven_bytes_is_refused() {
        assert_eq!(Reader::new(&[0xff; 11]).number(), Err(DecodeError::TooLong));
    }

    #[test]
    fn arbitrary_bytes_never_make_the_reader_panic() {
        let mut rng = crate::Rng::new(3);
        for _ in 0..20_000 {
            let len = rng.below(40);
            let bytes: Vec<u8> = (0..len)
                .map(|_| u8::try_from(rng.below(256)).expect("a byte"))
                .collect();
            let mut r = Reader::new(&bytes);
            while let Ok(Some((_, mut content))) = r.field() {
                let _ = content.text();
                let _ = content.signed();
            }
        }
    }

    #[test]
    fn a_number_field_has_the_same_bytes_as_a_field_that_holds_the_number() {
        for n in (0..64).flat_map(|bits| [(1 << bits) - 1, 1 << bits, u64::MAX]) {
            let mut short = Writer::new();
            let mut long = Writer::new();
            short.field_number(200, n);
            long.field(200, |w| w.number(n));
            assert_eq!(short.finish(), long.finish(), "{n}");
        }
    }
}
