//! Prometheus' text format, line by line.

use std::fmt::{self, Display, Write};

use axum::body::Bytes;
use base::Duration;

/// Displays like [`Duration::as_secs_f64`], but avoids the slow formatting of floats for latencies.
#[derive(Debug)]
pub(super) struct Seconds(pub(super) Duration);

impl Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.as_secs() > 0 {
            return self.0.as_secs_f64().fmt(f);
        }
        let mut text = *b"0.000000000";
        let mut end = 1;
        let mut rest = self.0.subsec_nanos();
        let mut at = text.len();
        while rest > 0 {
            let digit = (rest % 10) as u8;
            if digit > 0 {
                end = end.max(at);
            }
            at -= 1;
            text[at] += digit;
            rest /= 10;
        }
        f.write_str(str::from_utf8(&text[..end]).expect("digits are ASCII"))
    }
}

#[derive(Debug, Default)]
pub(super) struct Writer(String);

impl Writer {
    /// Begins a family: its HELP and TYPE.
    pub(super) fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
    }

    /// A family of one sample without labels.
    pub(super) fn single(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.family(name, kind, help);
        self.sample(name, &[], value);
    }

    /// A family with one sample for each value of one label.
    pub(super) fn labelled(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (impl AsRef<str>, impl Display)>,
    ) {
        self.family(name, kind, help);
        for (text, value) in samples {
            self.sample(name, &[(label, text.as_ref())], value);
        }
    }

    pub(super) fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        for (at, (label, text)) in labels.iter().enumerate() {
            self.0.push(if at == 0 { '{' } else { ',' });
            self.0.push_str(label);
            self.0.push_str("=\"");
            self.escaped(text);
            self.0.push('"');
        }
        if !labels.is_empty() {
            self.0.push('}');
        }
        self.line(format_args!(" {value}"));
    }

    pub(super) fn into_bytes(self) -> Bytes {
        self.0.into()
    }

    fn escaped(&mut self, text: &str) {
        if !text
            .bytes()
            .any(|byte| matches!(byte, b'\\' | b'"' | b'\n'))
        {
            return self.0.push_str(text);
        }
        for character in text.chars() {
            match character {
                '\\' => self.0.push_str("\\\\"),
                '"' => self.0.push_str("\\\""),
                '\n' => self.0.push_str("\\n"),
                plain => self.0.push(plain),
            }
        }
    }

    fn line(&mut self, text: fmt::Arguments<'_>) {
        writeln!(self.0, "{text}").expect("writing to a string cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_are_written_like_floats() {
        let micros = (0..1_200_000)
            .step_by(37)
            .chain([10, 500_000, 999_999, 1_000_000]);
        for span in micros
            .map(Duration::from_micros)
            .chain([Duration::from_nanos(1)])
        {
            assert_eq!(Seconds(span).to_string(), span.as_secs_f64().to_string());
        }
    }

    #[test]
    fn label_values_are_escaped() {
        let mut out = Writer::default();
        out.sample("up", &[("target", "a\"b\\c\nd"), ("x", "ü")], 1);
        assert_eq!(out.0, "up{target=\"a\\\"b\\\\c\\nd\",x=\"ü\"} 1\n");
    }
}
