//! Finds the syntax of a body's content type in an expression or block, where it is escaped like data.
//!
//! The result depends only on the template's text, so it covers branches that no sample reaches.

use minijinja::machinery::{Token, tokenize};
use minijinja::syntax::SyntaxConfig;

use super::escape::{Body, Escape};

/// The first argument of these is searched for, and is not a part of the result.
const SEARCHES: [&str; 5] = ["replace", "split", "trim", "startingwith", "endingwith"];

impl Escape {
    /// The warning about quoted syntax, which the name of the sink follows.
    pub(super) const fn advice(self) -> &'static str {
        match self {
            Self::Json => {
                "JSON syntax in an expression or block, as in {{ ',' if not loop.last }}, is sent as text; \
                 write it outside, as in {% if not loop.last %},{% endif %}, or add '| safe' to the \
                 string, but delete a 'replace' that escapes, in the body of"
            }
            Self::Form => {
                "an '&', '=', '+' or '%20' in an expression or block is percent-encoded; write it outside, \
                 as in a={{ title }}&b=1, or add '| safe' to the string if it is syntax and \
                 '| urlencode' if it is text, but delete a 'replace' that escapes, in the body of"
            }
            Self::Xml => {
                "markup in an expression or block is sent as text; write it outside, as in \
                 <b>{{ title }}</b>, or add '| safe' to the string if it is markup and '| escape' if it \
                 is text, but delete a 'replace' that escapes, in the body of"
            }
        }
    }

    fn is_syntax(self, text: &str) -> bool {
        match self {
            Self::Json => {
                let text = text.replace(char::is_whitespace, "");
                let pairs = ["\\", "{\"", "[\"", "\":", ":\"", "\",\"", "\"}", "\"]"];
                text == "\"" || pairs.iter().any(|it| text.contains(it))
            }
            Self::Form => {
                // The filter `format` has specifiers such as `%02d`.
                let is_encoded = |after: &str| match after.as_bytes() {
                    [b'0', b'1'..=b'9', b'd', ..] => false,
                    [high, low, ..] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
                    _ => false,
                };
                text.contains(['&', '=', '+']) || text.split('%').skip(1).any(is_encoded)
            }
            Self::Xml => ["<", "&", "=\"", "='"].iter().any(|it| text.contains(it)),
        }
    }

    /// Whether `source` has syntax that is escaped when it is inserted.
    pub(super) fn is_quoted_in(self, source: &str) -> bool {
        let tokens = tokenize(source, false, SyntaxConfig::default());
        let tokens = Vec::from_iter(tokens.map_while(|it| Some(it.ok()?.0)));
        let has_filter = |tokens: &[Token<'_>]| tokens.windows(2).any(|it| self.is_filter(it));
        let mut filtered = std::collections::BTreeSet::new();
        for window in tokens.windows(3) {
            if let [Token::Ident(name), filter @ ..] = window
                && self.is_filter(filter)
            {
                filtered.insert(*name);
            }
        }

        let mut body = Body::new(self);
        // For each open block: whether its text has syntax, and whether it is inserted as it is.
        let mut blocks: Vec<(bool, bool)> = Vec::new();
        let ends_tag = |it: &Token<'_>| {
            matches!(
                it,
                Token::TemplateData(_) | Token::VariableEnd | Token::BlockEnd
            )
        };
        for tag in tokens.split_inclusive(ends_tag) {
            let is_found = match tag {
                [Token::TemplateData(text)] => {
                    match blocks.last_mut() {
                        Some((has_syntax, _)) => *has_syntax |= self.is_syntax(text),
                        None => body.push(text),
                    }
                    false
                }
                [Token::BlockStart, Token::Ident(keyword), rest @ ..] => {
                    let name = match rest {
                        [Token::Ident(name), ..] => *name,
                        _ => "",
                    };
                    let is_block =
                        !matches!(rest, [_, Token::Assign | Token::Dot | Token::Comma, ..]);
                    let is_trusted = self.trusts(name) || filtered.contains(name);
                    match *keyword {
                        "if" | "elif" => false,
                        "endset" | "endfilter" => blocks.pop() == Some((true, false)),
                        "set" | "filter" if is_block => {
                            let is_trusted = is_trusted || has_filter(rest);
                            blocks.push((false, is_trusted));
                            !is_trusted && self.has_bare_syntax(rest)
                        }
                        _ => !is_trusted && self.has_bare_syntax(rest),
                    }
                }
                _ => {
                    if let Some((_, is_trusted)) = blocks.last_mut() {
                        *is_trusted |= has_filter(tag);
                    }
                    let is_json_value = self == Self::Json && !body.is_quoted && blocks.is_empty();
                    self.has_bare_syntax(tag) || is_json_value && tag.windows(3).any(is_separator)
                }
            };
            if is_found {
                return true;
            }
        }
        false
    }

    fn is_filter(self, tokens: &[Token<'_>]) -> bool {
        matches!(tokens, [Token::Pipe, Token::Ident(name)] if self.trusts(name))
    }

    /// Whether a tag has a string with syntax to which no trusted filter applies.
    fn has_bare_syntax(self, tag: &[Token<'_>]) -> bool {
        // For each open bracket: whether the finished operands have such a string, and the current one.
        let mut outer = Vec::new();
        let (mut finished, mut current) = (false, false);
        for (at, token) in tag.iter().enumerate() {
            match token {
                Token::ParenOpen | Token::BracketOpen | Token::BraceOpen => {
                    outer.push((finished, current));
                    (finished, current) = (false, false);
                }
                Token::ParenClose | Token::BracketClose | Token::BraceClose => {
                    let inner = finished || current;
                    (finished, current) = outer.pop().unwrap_or_default();
                    current |= inner;
                }
                Token::Str(_) | Token::String(_) => {
                    current |= string(token).is_some_and(|it| self.is_syntax(it))
                        && !is_compared(&tag[..at], &tag[at + 1..]);
                }
                Token::Ident("if" | "else" | "and" | "or") => {
                    finished |= std::mem::take(&mut current);
                }
                Token::Pipe => current &= !tag.get(at..at + 2).is_some_and(|it| self.is_filter(it)),
                Token::Ident(_) | Token::Dot => {}
                _ => finished |= std::mem::take(&mut current),
            }
        }
        finished || current
    }
}

fn string<'t>(token: &'t Token<'_>) -> Option<&'t str> {
    match token {
        Token::Str(text) => Some(text),
        Token::String(text) => Some(text),
        _ => None,
    }
}

/// Whether the string between these tokens is only compared or searched for.
fn is_compared(before: &[Token<'_>], after: &[Token<'_>]) -> bool {
    let compares =
        |it: &Token<'_>| matches!(it, Token::Eq | Token::Ne | Token::Ident("in" | "not"));
    before.last().is_some_and(compares)
        || after.first().is_some_and(compares)
        || matches!(before, [.., Token::Ident(name), Token::ParenOpen] if SEARCHES.contains(name))
}

/// Whether the middle one of three tokens is the whole result of an expression, and is punctuation of JSON.
fn is_separator(tokens: &[Token<'_>]) -> bool {
    let [
        Token::VariableStart | Token::Ident("else"),
        middle,
        Token::VariableEnd | Token::Ident("if"),
    ] = tokens
    else {
        return false;
    };
    string(middle).is_some_and(|it| matches!(it.trim(), "," | ":" | "{" | "}" | "[" | "]"))
}
