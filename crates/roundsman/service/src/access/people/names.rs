//! The names of people.
//!
//! A token's name has no spaces, so a name such as "Anna Müller" is a further field of the person's token, and the
//! token's own name is derived from it.

use agent::handle::items::ApiItems;
use config::Token;
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

use crate::access::named::OWNER;
use crate::access::tokens::Tokens;
use crate::error::{Error, ErrorKind};
use crate::items::records::TOKENS;

const NAME_MAX: usize = 64;
/// The most characters of a token's derived name, which leaves room for a number.
const STEM_MAX: usize = 56;

/// The name under which the holder of the token `token_name` was invited.
pub(in crate::access) fn invited_as(items: &ApiItems, token_name: &str) -> Option<String> {
    TOKENS.get(items, token_name)?.person
}

/// The name of the token whose holder was invited as `name`.
pub(crate) fn token_name_of<'a>(items: &'a ApiItems, name: &str) -> Option<&'a str> {
    let wanted = comparable(name);
    let mut token_names = TOKENS.items(items).map(|(token_name, _)| &**token_name);
    token_names.find(|token_name| {
        invited_as(items, token_name).is_some_and(|person| comparable(&person) == wanted)
    })
}

/// Validates the name of a new person, and returns it as it is stored.
pub(crate) fn parse_name(text: &str) -> Result<String, Error> {
    let name = normalized(text);
    // A colon would imitate a user of single sign-on, and parentheses the author that an API client adds.
    let is_allowed =
        |c: char| c.is_alphanumeric() || is_combining_mark(c) || " -_.,'’@+".contains(c);

    let is_valid = name.chars().count() <= NAME_MAX
        && name.chars().any(char::is_alphanumeric)
        && name.chars().all(is_allowed)
        && !name.chars().any(is_invisible);
    if !is_valid {
        let detail = format!(
            "a name must have 1 to {NAME_MAX} characters: letters, digits, spaces and - _ . , ' @ +"
        );
        return Err(Error::new(ErrorKind::Invalid, detail));
    }
    Ok(name)
}

/// Whether `c` is one of the letters and marks that Unicode calls "default ignorable". They are not
/// displayed, so two different names would look the same.
const fn is_invisible(c: char) -> bool {
    let is_filler = matches!(c, '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}');
    let is_mark = matches!(c, '\u{34f}' | '\u{17b4}' | '\u{17b5}');
    let is_variation_selector = matches!(
        c,
        '\u{180b}'..='\u{180f}' | '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}'
    );

    is_filler || is_mark || is_variation_selector
}

/// Whether `name` is reserved, or could be mistaken for the name of a token or a person.
pub(crate) fn is_taken(tokens: &Tokens, name: &str) -> bool {
    let wanted = comparable(name);
    let is_same = |other: &str| comparable(other) == wanted;

    [OWNER, Token::DEFAULT_NAME].into_iter().any(is_same)
        || tokens.signers().any(|token| is_same(&token.name))
        || TOKENS.items(&tokens.items).any(|(other, _)| is_same(other))
        || token_name_of(&tokens.items, name).is_some()
}

/// An unused name for the token of a new person, such as `anna-müller`.
pub(crate) fn derive_token_name(tokens: &Tokens, person: &str) -> String {
    if Token::check_name(person).is_ok() {
        return person.to_owned();
    }

    let lowercase = person.to_lowercase();
    let words = lowercase.split(|c: char| !c.is_alphanumeric());
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let stem = String::from_iter(words.join("-").chars().take(STEM_MAX));

    let mut candidate = stem.clone();
    let mut number = 1;
    while is_taken(tokens, &candidate) {
        number += 1;
        candidate = format!("{stem}-{number}");
    }
    candidate
}

/// `name` in Unicode's composed form (NFC), with single spaces between its words.
pub(super) fn normalized(name: &str) -> String {
    let words = Vec::from_iter(name.split_whitespace());
    words.join(" ").nfc().collect()
}

pub(super) fn comparable(name: &str) -> String {
    normalized(name).to_lowercase()
}
