//! Conditions on the result of a query.

use config_reader::{Check, Decoder, Node, Object, message, put, put_some, term};
use model::Reason;
use net::ProbeError;

use super::Dialect;
use crate::tcp::run::escaped;
use crate::{Pattern, Preparer, Run};

/// More rows than this do not fit in a response.
const ROWS_MAX: u64 = 20_000;

/// What the conditions need of the last statement that has a result.
#[derive(Default)]
pub(crate) struct Rows {
    count: u64,
    /// The first column of the first row. `None` is NULL.
    first: Option<String>,
}

impl Rows {
    /// Adds a row with this first column.
    pub(crate) fn push(&mut self, value: Option<&str>) {
        if self.count == 0 {
            self.first = value.map(str::to_owned);
        }
        self.count += 1;
    }
}

/// The `expect` key. `P` is the type of the pattern: text, or [`Pattern`] once it is prepared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Expect<P = Box<str>> {
    pub(super) value: Option<Box<str>>,
    pub(super) matches: Option<P>,
    pub(super) rows: Option<u64>,
    pub(super) min_rows: Option<u64>,
}

impl Expect {
    pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        let mut fields = decoder.fields(term::key("expect"), node)?;
        let expect = Self {
            value: fields.text(decoder, "value", Check::ANY),
            matches: fields.text(decoder, "matches", Check::PATTERN),
            rows: fields.read(decoder, "rows", |d, k, n| d.integer(k, n, 0..=ROWS_MAX)),
            min_rows: fields.read(decoder, "min_rows", |d, k, n| d.integer(k, n, 1..=ROWS_MAX)),
        };
        if expect.rows.is_some() && expect.min_rows.is_some() {
            let message = message!(
                "{} and {} are mutually exclusive; remove one",
                term::key("rows"),
                term::key("min_rows")
            );
            decoder.error(fields.at, message);
        }
        if expect.rows == Some(0) && (expect.value.is_some() || expect.matches.is_some()) {
            let message = message!(
                "{} and {} require a row; remove {}",
                term::key("value"),
                term::key("matches"),
                term::setting("rows", "0")
            );
            decoder.error(fields.at, message);
        }
        fields.finish(decoder, &[]);
        Some(expect)
    }

    pub(super) fn to_json(&self) -> Object {
        let mut out = Object::new();
        put_some(&mut out, "value", self.value.as_deref());
        put_some(&mut out, "matches", self.matches.as_deref());
        for (key, count) in [("rows", self.rows), ("min_rows", self.min_rows)] {
            if let Some(count) = count {
                put(&mut out, key, count);
            }
        }
        out
    }

    pub(super) fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<Expect<Pattern>> {
        let mut prepared = Expect {
            value: None,
            matches: None,
            rows: self.rows,
            min_rows: self.min_rows,
        };
        if let Some(written) = &self.value {
            preparer.hide_variables(written);
            prepared.value = Some(preparer.expanded(written)?.into());
        }
        if let Some(written) = &self.matches {
            prepared.matches = Some(preparer.pattern(written)?);
        }
        Some(prepared)
    }
}

impl Expect<Pattern> {
    pub(crate) async fn check<D: Dialect>(
        &self,
        run: &Run<'_>,
        result: &Rows,
    ) -> Result<(), ProbeError> {
        let count = result.count;
        let mismatch = |found: &str, expected: String| {
            let detail = format!("the query returned {found}, expected {expected}");
            Err(ProbeError::new(Reason::Unexpected, detail))
        };

        let rows = format!("{count} row{}", if count == 1 { "" } else { "s" });
        if let Some(expected) = self.rows.filter(|&expected| count != expected) {
            return mismatch(&rows, expected.to_string());
        }
        if let Some(least) = self.min_rows.filter(|&least| count < least) {
            return mismatch(&rows, format!("at least {least}"));
        }

        let value = result.first.as_deref();
        let found = match (count, value) {
            (0, _) => rows,
            (_, None) => "NULL".to_owned(),
            (_, Some(value)) => format!("\"{}\"", escaped(value, 80)),
        };
        if let Some(expected) = &self.value
            && !value.is_some_and(|value| equals::<D>(value, expected))
        {
            return mismatch(&found, format!("\"{}\"", escaped(expected, 80)));
        }

        let Some(pattern) = &self.matches else {
            return Ok(());
        };
        match value {
            Some(value) if pattern.find(run, value.as_bytes()).await?.is_some() => Ok(()),
            _ => mismatch(&found, format!("a match of {pattern}")),
        }
    }
}

pub(super) fn equals<D: Dialect>(value: &str, expected: &str) -> bool {
    value == expected || [(D::TRUE, "true"), (D::FALSE, "false")].contains(&(value, expected))
}
