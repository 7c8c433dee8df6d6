//! Matches patterns against bytes, and expands their groups, as Go's `regexp` does.

use std::borrow::Cow;

use regex::bytes::{Captures, Regex};

/// Bytes as Go's patterns see them: every byte that is not part of valid UTF-8 is one U+FFFD.
pub(super) struct Subject<'a> {
    raw: &'a [u8],
    text: Cow<'a, str>,
}

impl<'a> Subject<'a> {
    pub(super) fn new(raw: &'a [u8]) -> Self {
        let text = str::from_utf8(raw).map_or_else(
            |_| {
                let chunks = raw.utf8_chunks();
                let parts = chunks.flat_map(|chunk| {
                    let invalid = std::iter::repeat_n("\u{fffd}", chunk.invalid().len());
                    std::iter::once(chunk.valid()).chain(invalid)
                });
                Cow::Owned(parts.collect())
            },
            Cow::Borrowed,
        );
        Self { raw, text }
    }

    pub(super) fn matches(&self, regex: &Regex) -> bool {
        regex.is_match(self.text.as_bytes())
    }

    /// Replaces `$1`, `${1}` and `${name}` in `template` with the original bytes of those groups.
    pub(super) fn expand(&self, regex: &Regex, template: &[u8]) -> Vec<u8> {
        let Some(groups) = regex.captures(self.text.as_bytes()) else {
            return template.to_vec();
        };
        let mut out = Vec::new();
        let mut rest = template;
        while let Some((&byte, after)) = rest.split_first() {
            rest = after;
            if byte != b'$' {
                out.push(byte);
            } else if let Some((name, after)) = reference(rest) {
                out.extend_from_slice(self.group(&groups, name));
                rest = after;
            } else {
                out.push(b'$');
                rest = rest.strip_prefix(b"$").unwrap_or(rest);
            }
        }
        out
    }

    fn group(&self, groups: &Captures<'_>, name: &str) -> &'a [u8] {
        let group = name
            .parse()
            .map_or_else(|_| groups.name(name), |at| groups.get(at));
        group.map_or(&[], |it| {
            &self.raw[self.raw_offset(it.start())..self.raw_offset(it.end())]
        })
    }

    fn raw_offset(&self, mut text_offset: usize) -> usize {
        let mut offset = 0;
        for chunk in self.raw.utf8_chunks() {
            let valid = chunk.valid().len().min(text_offset);
            let invalid = chunk.invalid().len().min((text_offset - valid) / 3);
            offset += valid + invalid;
            text_offset -= valid + 3 * invalid;
        }
        offset
    }
}

/// The group name after a `$`, and the text that follows it.
fn reference(text: &[u8]) -> Option<(&str, &[u8])> {
    let braced = text.strip_prefix(b"{");
    let text = braced.unwrap_or(text);
    let is_name = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
    let (name, rest) = text.split_at(text.iter().take_while(is_name).count());
    let rest = match braced {
        Some(_) => rest.strip_prefix(b"}")?,
        None => rest,
    };
    Some((
        str::from_utf8(name).ok().filter(|name| !name.is_empty())?,
        rest,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_keep_their_bytes_and_each_invalid_byte_is_one_character() {
        let regex = Regex::new("^(.)(..)(?<rest>é.*)$").unwrap();
        let subject = Subject::new(b"\xff\xe2\x82\xc3\xa9\xfez");
        assert!(subject.matches(&regex));
        let expanded = subject.expand(&regex, b"${2}|$1|$rest|$$1|$9|$1x|${|$");
        assert_eq!(expanded, b"\xe2\x82|\xff|\xc3\xa9\xfez|$1|||${|$");
    }
}
