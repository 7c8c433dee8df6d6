//! Reads resource names from the command line or from a text file in UTF-8 or UTF-16.

use std::io::Read;

use crate::Failure;

/// The byte order mark; lists that were joined have it in their middle, too.
const BOM: char = '\u{feff}';

/// Returns the given names, with `-` replaced by the names on standard input.
pub(crate) fn read(given: &[String]) -> Result<Vec<String>, Failure> {
    let mut names = Vec::new();
    for name in given {
        if name != "-" {
            // `$(cat list)` and `xargs` pass on the byte order mark, carriage returns and empty
            // lines of a Windows file.
            let bare = name.trim_matches([BOM, '\r']);
            if name.is_empty() || !bare.is_empty() {
                names.push(bare.to_owned());
            }
            continue;
        }
        let mut bytes = Vec::new();
        std::io::stdin()
            .read_to_end(&mut bytes)
            .map_err(|error| Failure::other(format!("cannot read standard input: {error}")))?;
        names.extend(list(&bytes)?);
    }
    let long = names
        .iter()
        .find(|name| name.len() > 1024 || name.is_empty());
    match long {
        Some(bad) => Err(Failure::input(format!(
            "invalid resource name: its length is {} bytes (allowed: 1 to 1024)",
            bad.len()
        ))),
        None => Ok(names),
    }
}

/// Parses one name per line, without the extra characters that editors and spreadsheets add.
fn list(bytes: &[u8]) -> Result<Vec<String>, Failure> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes),
        [1..=0xff, 0, _, 0, ..] => wide(bytes, u16::from_le_bytes),
        [0, 1..=0xff, 0, ..] => wide(bytes, u16::from_be_bytes),
        all => String::from_utf8(all.to_vec()).ok(),
    };
    // No command could be given a name with a NUL in it.
    let Some(text) = text.filter(|text| !text.contains('\0')) else {
        let why = "the list on standard input is not UTF-8 or UTF-16 text; save it as UTF-8, with one name per line";
        return Err(Failure::input(why));
    };
    let lines = text.split(['\n', '\r', BOM]).map(str::trim);
    Ok(lines
        .filter(|line| !line.is_empty())
        .map(str::to_owned)
        .collect())
}

fn wide(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    rest.is_empty().then(|| String::from_utf16(&units).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_means_the_same_however_it_was_saved() {
        let text = "queue 1\r\n\r\n  gr\u{fc}n\t\nlast";
        let wide = |order: fn(u16) -> [u8; 2]| {
            let units = std::iter::once(0xfeff).chain(text.encode_utf16());
            units.flat_map(order).collect::<Vec<u8>>()
        };
        for saved in [
            text.as_bytes().to_vec(),
            [&[0xef, 0xbb, 0xbf], text.as_bytes()].concat(),
            text.replace("\r\n", "\r").into_bytes(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
            wide(u16::to_le_bytes).split_off(2),
            wide(u16::to_be_bytes).split_off(2),
            text.replace("last", "\u{feff}last").into_bytes(),
        ] {
            assert_eq!(list(&saved).unwrap(), ["queue 1", "gr\u{fc}n", "last"]);
        }
        let passed_on = ["\u{feff}a\r", "\r", "b\r"].map(str::to_owned);
        assert_eq!(read(&passed_on).unwrap(), ["a", "b"]);
        assert!(list(b"one\0two\0").is_err());
        let latin = list(b"gr\xfcn").unwrap_err();
        assert!(latin.text.contains("save it as UTF-8"), "{}", latin.text);
    }
}
