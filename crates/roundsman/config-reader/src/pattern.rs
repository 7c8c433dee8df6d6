//! Translates Go regular expressions to the syntax of the `regex` crate.
//!
//! Patterns written for Prometheus or blackbox_exporter need this. In Go, for example,
//! `{"status":"ok"}` is valid, because a brace that does not start a repetition is literal.

use std::iter::Peekable;
use std::str::CharIndices;

/// Go's maximum repetition count.
const REPEAT_MAX: u32 = 1_000;

/// Returns a pattern that matches the same text as `pattern` does in Go, or an error if Go would
/// reject it.
pub fn from_go(pattern: &str) -> Result<String, &'static str> {
    let mut translator = Translator {
        pattern,
        rest: pattern.char_indices().peekable(),
        out: String::with_capacity(pattern.len() + 8),
    };

    // An operator must not follow an operator; `a*?` is one.
    let mut is_repeated = false;
    while let Some((at, c)) = translator.rest.next() {
        let repeats = match c {
            '*' | '+' | '?' => true,
            '{' => match repetition(&pattern[at..]) {
                Some(length) => {
                    if !is_short(&pattern[at..at + length]) {
                        return Err("repetition count exceeds 1000");
                    }
                    translator.out.push_str(&pattern[at..at + length]);
                    translator.skip(length - 1);
                    true
                }
                None => false,
            },
            _ => false,
        };

        if repeats && is_repeated {
            return Err("nested repetition operator");
        }
        is_repeated = repeats;

        match c {
            '{' if repeats => translator.take_lazy(),
            '{' => translator.out.push_str(r"\{"),
            '*' | '+' | '?' => {
                translator.out.push(c);
                translator.take_lazy();
            }
            '\\' => translator.escape(false)?,
            '[' => translator.class()?,
            // The `regex` crate can repeat an anchor only inside a group.
            '^' | '$' => translator.out.push_str(&format!("(?:{c})")),
            '(' if translator.rest.next_if(|&(_, c)| c == '?').is_some() => translator.group()?,
            c => translator.out.push(c),
        }
    }
    Ok(translator.out)
}

struct Translator<'p> {
    pattern: &'p str,
    rest: Peekable<CharIndices<'p>>,
    out: String,
}

impl Translator<'_> {
    fn skip(&mut self, count: usize) {
        for _ in 0..count {
            self.rest.next();
        }
    }

    fn take_lazy(&mut self) {
        if self.rest.next_if(|&(_, c)| c == '?').is_some() {
            self.out.push('?');
        }
    }

    /// Translates the escape sequence after a backslash.
    fn escape(&mut self, in_class: bool) -> Result<(), &'static str> {
        let Some((at, c)) = self.rest.next() else {
            return Err("trailing backslash");
        };

        // In Go, these classes contain only ASCII.
        let class = match c {
            'd' => "0-9",
            'w' => "0-9A-Za-z_",
            's' => r"\t\n\f\r\x20",
            'D' => "^0-9",
            'W' => "^0-9A-Za-z_",
            'S' => r"^\t\n\f\r\x20",
            _ => "",
        };

        match c {
            _ if in_class && !class.is_empty() && !class.starts_with('^') => {
                self.out.push_str(class)
            }
            _ if !class.is_empty() => self.out.push_str(&format!("[{class}]")),
            'b' | 'B' if !in_class => self.out.push_str(&format!(r"(?-u:\{c})")),
            'Q' if !in_class => self.literal(at + 1),
            '0'..='7' => self.octal(at)?,
            'a' | 'f' | 'n' | 'r' | 't' | 'v' | 'x' | 'p' | 'P' => self.out.extend(['\\', c]),
            'A' | 'z' if !in_class => self.out.extend(['\\', c]),
            c if c.is_ascii_alphanumeric() => return Err("invalid escape sequence"),
            '<' | '>' => self.out.push(c),
            c if c.is_ascii_punctuation() => self.out.extend(['\\', c]),
            c => self.out.push(c),
        }
        Ok(())
    }

    /// Translates the name or flags after `(?`. Go has fewer flags.
    fn group(&mut self) -> Result<(), &'static str> {
        self.out.push_str("(?");
        if matches!(self.rest.peek(), Some((_, 'P' | '<'))) {
            return Ok(());
        }
        while let Some((_, c)) = self.rest.next_if(|&(_, c)| c != ':' && c != ')') {
            if !"imsU-".contains(c) {
                return Err("unsupported group syntax or flag");
            }
            self.out.push(c);
        }
        Ok(())
    }

    /// Translates the literal text in `\Q…\E`.
    fn literal(&mut self, from: usize) {
        let text = &self.pattern[from..];
        let (text, end) = match text.split_once(r"\E") {
            Some((text, _)) => (text, 2),
            None => (text, 0),
        };
        self.out.push_str(&regex::escape(text));
        self.skip(text.chars().count() + end);
    }

    fn octal(&mut self, at: usize) -> Result<(), &'static str> {
        let digits = self.pattern[at..].bytes().take(3);
        let length = digits.take_while(|b| (b'0'..=b'7').contains(b)).count();
        let digits = &self.pattern[at..at + length];
        if length == 1 && digits != "0" {
            return Err("backreferences are not supported");
        }
        let value = u32::from_str_radix(digits, 8).unwrap_or_default();
        self.out.push_str(&format!(r"\x{{{value:x}}}"));
        self.skip(length - 1);
        Ok(())
    }

    /// Translates a character class. Go has no nested classes or set operations, so their syntax
    /// must be escaped.
    fn class(&mut self) -> Result<(), &'static str> {
        self.out.push('[');
        if self.rest.next_if(|&(_, c)| c == '^').is_some() {
            self.out.push('^');
        }

        let mut is_first = true;
        while let Some((at, c)) = self.rest.next() {
            match c {
                ']' if !is_first => {
                    self.out.push(']');
                    return Ok(());
                }
                ']' | '&' | '~' => self.out.extend(['\\', c]),
                '\\' => self.escape(true)?,
                '[' => match named_class(&self.pattern[at..])? {
                    Some(length) => {
                        self.out.push_str(&self.pattern[at..at + length]);
                        self.skip(length - 1);
                    }
                    None => self.out.push_str(r"\["),
                },
                '-' if self.rest.next_if(|&(_, c)| c == '-').is_some() => self.out.push_str(r"-\-"),
                c => self.out.push(c),
            }
            is_first = false;
        }
        Err("unclosed character class")
    }
}

/// The length of `{n}`, `{n,}` or `{n,m}` at the start of `text`.
fn repetition(text: &str) -> Option<usize> {
    let end = text.find('}')?;
    let (low, high) = match text[1..end].split_once(',') {
        Some((low, high)) => (low, high),
        None => (&text[1..end], ""),
    };
    let is_number = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    (!low.is_empty() && is_number(low) && is_number(high)).then_some(end + 1)
}

fn is_short(repetition: &str) -> bool {
    let numbers = repetition.split(|c: char| !c.is_ascii_digit());
    let mut numbers = numbers.filter(|number| !number.is_empty());
    numbers.all(|number| number.parse().is_ok_and(|n: u32| n <= REPEAT_MAX))
}

/// The length of a class such as `[:alpha:]` at the start of `text`.
fn named_class(text: &str) -> Result<Option<usize>, &'static str> {
    const NAMES: &str =
        " alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit ";
    let inner = text
        .strip_prefix("[:")
        .and_then(|text| text.split_once(":]"));
    let Some((name, _)) = inner else {
        return Ok(None);
    };
    let word = name.strip_prefix('^').unwrap_or(name);
    if !NAMES.contains(&format!(" {word} ")) {
        return Err("unknown character class name");
    }
    Ok(Some(name.len() + 4))
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    #[test]
    fn patterns_match_as_in_go() {
        for (pattern, found, not_found) in [
            (r#"{"status":"ok"}"#, r#"{"status":"ok"}"#, "status"),
            ("a{,3}", "a{,3}", "aaa"),
            ("^a{2}$", "aa", "aaa"),
            ("^a{2,}?b{1,2}$", "aaabb", "ab"),
            ("^+OK", "OK ready", "+OK ready"),
            (r"^\+OK", "+OK ready", "OK ready"),
            (r"\Qa.b{\E.", "a.b{c", "axb{c"),
            (r"\Qa.b", "a.b", "axb"),
            ("^[[]$", "[", "]"),
            ("^[]a]$", "]", "b"),
            ("^[a&&b]$", "&", "c"),
            ("^[%--]+$", "%&-", "."),
            ("^[[:alpha:]_]+$", "ab_", "1"),
            (r"^\<b\>$", "<b>", "b"),
            (r"^\d$", "5", "٥"),
            (r"^[\d\w]+$", "5a_", "-"),
            (r"^[^\s]\S\W\D$", "ab-c", "a b"),
            (r"\bok\b", "is ok.", "token"),
            (r"^\101\x42\x{43}$", "ABC", "ABD"),
            (r"(?i)^(?P<a>OK)(?:x)?$", "ok", "no"),
            (r"^\_\/\-$", "_/-", "x"),
            ("^(a|b)*c+?d??$", "abccd", "x"),
        ] {
            let ours = from_go(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            let regex = Regex::new(&ours).unwrap_or_else(|error| panic!("{pattern}: {error}"));
            assert!(regex.is_match(found), "{pattern} as {ours} over {found}");
            assert!(
                !regex.is_match(not_found),
                "{pattern} as {ours} over {not_found}"
            );
        }
    }

    #[test]
    fn patterns_that_go_rejects_are_rejected() {
        for pattern in [
            "a**",
            "a*+",
            "a{2}{3}",
            "a??*",
            "a{2,1001}",
            r"\1",
            r"\y",
            "[a",
            r"a\",
            "*",
            "(?=a)",
            "(",
            "(?x)a b",
            "[[:foo:]]",
        ] {
            let ours = from_go(pattern);
            let is_refused = ours.is_err() || ours.is_ok_and(|ours| Regex::new(&ours).is_err());
            assert!(is_refused, "{pattern}");
        }
    }
}
