//! Go's dialect of regular expressions in ours.
//!
//! Most patterns that people bring along were written for Prometheus or blackbox_exporter, where
//! `{"status":"ok"}` is a pattern: a brace that begins no repetition stands for itself.
//! Start reading at [`from_go`]. Does not know what is matched.

use std::iter::Peekable;
use std::str::CharIndices;

/// The longest repetition in Go.
const REPEAT_MAX: u32 = 1_000;

/// `pattern` such that this program's engine finds with it what Go's finds; what is wrong if Go
/// refuses it.
pub fn from_go(pattern: &str) -> Result<String, &'static str> {
    let mut work = Work {
        pattern,
        rest: pattern.char_indices().peekable(),
        out: String::with_capacity(pattern.len() + 8),
    };
    // An operator must not follow an operator; `a*?` is one.
    let mut is_repeated = false;
    while let Some((at, c)) = work.rest.next() {
        let repeats = match c {
            '*' | '+' | '?' => true,
            '{' => match repetition(&pattern[at..]) {
                Some(length) => {
                    if !is_short(&pattern[at..at + length]) {
                        return Err("a repetition of more than 1000");
                    }
                    work.out.push_str(&pattern[at..at + length]);
                    work.skip(length - 1);
                    true
                }
                None => false,
            },
            _ => false,
        };
        if repeats && is_repeated {
            return Err("a repetition of a repetition");
        }
        is_repeated = repeats;
        match c {
            '{' if repeats => work.take_lazy(),
            '{' => work.out.push_str(r"\{"),
            '*' | '+' | '?' => {
                work.out.push(c);
                work.take_lazy();
            }
            '\\' => work.escape(false)?,
            '[' => work.class()?,
            // Our engine repeats no ends of a text unless they are in a group.
            '^' | '$' => work.out.push_str(&format!("(?:{c})")),
            '(' if work.rest.next_if(|&(_, c)| c == '?').is_some() => work.group()?,
            c => work.out.push(c),
        }
    }
    Ok(work.out)
}

struct Work<'p> {
    pattern: &'p str,
    rest: Peekable<CharIndices<'p>>,
    out: String,
}

impl Work<'_> {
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

    /// What follows a backslash, inside a class or outside.
    fn escape(&mut self, in_class: bool) -> Result<(), &'static str> {
        let Some((at, c)) = self.rest.next() else {
            return Err("a backslash at the end");
        };
        // Only ASCII has digits, words and spaces there.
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
            c if c.is_ascii_alphanumeric() => return Err("an escape that Go does not know"),
            '<' | '>' => self.out.push(c),
            c if c.is_ascii_punctuation() => self.out.extend(['\\', c]),
            c => self.out.push(c),
        }
        Ok(())
    }

    /// What follows `(?`: a name or flags, of which Go has fewer.
    fn group(&mut self) -> Result<(), &'static str> {
        self.out.push_str("(?");
        if matches!(self.rest.peek(), Some((_, 'P' | '<'))) {
            return Ok(());
        }
        while let Some((_, c)) = self.rest.next_if(|&(_, c)| c != ':' && c != ')') {
            if !"imsU-".contains(c) {
                return Err("a group that Go does not know");
            }
            self.out.push(c);
        }
        Ok(())
    }

    /// `\Q…\E`: text that stands for itself.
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
            return Err("a reference back to a group");
        }
        let value = u32::from_str_radix(digits, 8).unwrap_or_default();
        self.out.push_str(&format!(r"\x{{{value:x}}}"));
        self.skip(length - 1);
        Ok(())
    }

    /// A class: what our engine would take for a class inside, or an operation on classes, are
    /// ordinary characters there.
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
        Err("a class without an end")
    }
}

/// How long `{n}`, `{n,}` or `{n,m}` at the start of `text` is.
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

/// How long `[:alpha:]` at the start of `text` is.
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
        return Err("a class that Go does not know");
    }
    Ok(Some(name.len() + 4))
}

#[cfg(test)]
mod tests {
    use regex::Regex;

    use super::*;

    #[test]
    fn patterns_find_what_they_find_in_go() {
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
    fn what_go_refuses_is_refused() {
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
