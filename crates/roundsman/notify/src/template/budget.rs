//! The cost of template operations, in bytes read or written.
//!
//! Estimates are upper bounds up to a small constant factor, so one budget limits both time and
//! memory, with the same result on every machine.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use minijinja::value::ValueKind;
use minijinja::{Error, ErrorKind, Value};

use super::Labels;

/// The budget of a message, and the addition for each of its items.
const BASE: usize = 32 << 20;
const PER_ITEM: usize = 16 << 10;
/// The cost of a value without its content, and of an operation without its operands.
const VALUE: usize = 32;
const STEP: usize = 128;
const DEPTH_MAX: usize = 32;

/// Operations that do not look into the elements of their input.
const SHALLOW: [&str; 10] = [
    "$index", "$slice", "$method", "attr", "count", "d", "default", "first", "last", "length",
];

/// The work that rendering one message may still do.
pub(crate) struct Budget(AtomicUsize);

pub(crate) fn exceeded(limit: &'static str) -> Error {
    Error::new(ErrorKind::InvalidOperation, limit)
}

impl Budget {
    pub(crate) const fn new(items: usize) -> Self {
        Self(AtomicUsize::new(BASE + items * PER_ITEM))
    }

    pub(crate) fn charge(&self, cost: usize) -> Result<(), Error> {
        let left = self.0.load(Relaxed).checked_sub(cost).ok_or_else(|| {
            exceeded(
                "the template is too expensive (limit: 32 MiB of data processed, plus 16 KiB \
                 per item); use fewer loops or smaller values",
            )
        })?;
        self.0.store(left, Relaxed);
        Ok(())
    }

    /// Charges for reading all of a value, and returns its size.
    pub(crate) fn read(&self, value: &Value) -> Result<usize, Error> {
        self.walk(value, 0, false)
    }

    /// `is_stored`: the value is about to be stored in a mutable object.
    fn walk(&self, value: &Value, depth: usize, is_stored: bool) -> Result<usize, Error> {
        if depth > DEPTH_MAX {
            return Err(exceeded("a value is nested more than 32 levels deep"));
        }

        let mut size = VALUE + bytes(value);
        self.charge(size)?;
        let Some(object) = value.as_object() else {
            return Ok(size);
        };

        // Values are reference-counted, so a cycle would never be freed.
        let name = object.type_name();
        if is_stored && (name.ends_with("::Namespace") || name.ends_with("::Loop")) {
            return Err(exceeded(
                "a namespace or loop cannot be stored in another namespace",
            ));
        }

        for (key, inner) in object.try_iter_pairs().into_iter().flatten() {
            self.charge(bytes(&key))?;
            size += bytes(&key) + self.walk(&inner, depth + 1, is_stored)?;
            if key.as_object().is_some() {
                size += self.walk(&key, depth + 1, is_stored)?;
            }
        }
        Ok(size)
    }

    /// Charges for a filter, or for an instruction (`$name`), before it runs.
    pub(crate) fn operation(&self, name: &str, operands: &[Value]) -> Result<(), Error> {
        self.charge(STEP)?;
        let [input, arguments @ ..] = operands else {
            return Ok(());
        };
        if name == "$assign" {
            return self.walk(input, 1, true).map(drop);
        }

        let sizes = arguments.iter().map(|a| self.walk(a, 0, name == "$method"));
        let extra = sizes.sum::<Result<usize, Error>>()?;

        if SHALLOW.contains(&name) {
            let is_direct = input.kind() == ValueKind::Seq && name != "$slice";
            let scanned = input
                .as_object()
                .filter(|_| !is_direct)
                .and_then(|all| all.enumerator_len());
            return self.charge(bytes(input) + scanned.unwrap_or(0) * VALUE);
        }

        let size = self.read(input)?;
        let count = input.len().unwrap_or(size / VALUE);
        let (times, each) = match name {
            "$read" | "safe" | "lower" | "upper" | "title" | "capitalize" | "string" | "int"
            | "float" | "bool" | "reverse" => (0, 0),
            "$multiply" if operands.iter().all(Value::is_number) => (0, 0),
            "$multiply" => match operands.iter().find_map(Value::as_str) {
                Some(text) => (largest(operands), text.len()),
                None => (largest(operands), size + extra),
            },
            "escape" | "e" | "pprint" | "urlencode" => (5, size),
            "tojson" => (largest(arguments).max(2), size),
            "trim" => (size, extra / VALUE),
            "indent" => (matches(input, "\n"), largest(arguments).max(4)),
            "lines" => (matches(input, "\n"), VALUE),
            "replace" => {
                let from = arguments.first().map(Value::to_string);
                (matches(input, &from.unwrap_or_default()), extra)
            }
            "format" => (matches(input, "%"), widest(input).saturating_add(extra)),
            "batch" | "slice" => (largest(arguments).saturating_add(count), extra),
            "zip" | "chain" => (operands.iter().map(bytes).sum(), VALUE),
            // One large element can take part in every comparison.
            "sort" | "dictsort" | "groupby" => (count, self.heaviest(input)? + extra),
            "map" => {
                self.mapped(input, arguments)?;
                (count, VALUE + extra)
            }
            // The other filters use their arguments once per element or character.
            _ => (count, VALUE + extra),
        };
        self.charge(times.saturating_mul(each))
    }

    /// Charges for `map("filter", …)`, which calls a filter without going through the bytecode.
    fn mapped(&self, input: &Value, arguments: &[Value]) -> Result<(), Error> {
        let Some(filter) = arguments.first().and_then(Value::as_str) else {
            return Ok(());
        };
        let mut operands = arguments.to_vec();
        input.try_iter()?.try_for_each(|element| {
            operands[0] = element;
            self.operation(filter, &operands)
        })
    }

    fn heaviest(&self, input: &Value) -> Result<usize, Error> {
        let pairs = input.as_object().and_then(|object| object.try_iter_pairs());
        let mut pairs = pairs.into_iter().flatten();
        pairs.try_fold(VALUE, |most, (key, value)| {
            Ok(most.max(self.read(&key)? + self.read(&value)?))
        })
    }

    /// Evaluates a lazy result, which would hide its cost and depth from later operations.
    pub(crate) fn materialize(&self, name: &str, result: &Value) -> Result<Value, Error> {
        match (result.kind(), name) {
            (ValueKind::Iterable, _) | (ValueKind::Seq, "chain") => {
                let elements = result.try_iter()?;
                elements
                    .map(|one| self.charge(VALUE).map(|()| one))
                    .collect()
            }
            (ValueKind::Map, "chain") => {
                let keys = result.try_iter()?;
                let pairs = keys.map(|key| result.get_item(&key).map(|value| (key, value)));
                Ok(Value::from_pairs(pairs.collect::<Result<Vec<_>, _>>()?))
            }
            (ValueKind::Seq, "map") => {
                let elements = result.try_iter()?;
                elements
                    .map(|one| match one.kind() {
                        ValueKind::Map if one.downcast_object_ref::<Labels>().is_none() => {
                            self.materialize("chain", &one)
                        }
                        _ => self.materialize("map", &one),
                    })
                    .collect()
            }
            _ => Ok(result.clone()),
        }
    }
}

fn bytes(value: &Value) -> usize {
    value.as_str().map_or(0, str::len)
}

/// An upper bound on the pieces into which `pattern` divides a value's text.
fn matches(value: &Value, pattern: &str) -> usize {
    value.to_string().matches(pattern).count() + 1
}

/// The largest count among positional and keyword arguments.
fn largest(arguments: &[Value]) -> usize {
    let keywords = arguments.iter().filter(|argument| argument.is_kwargs());
    let keywords = keywords.filter_map(|all| all.as_object()?.try_iter_pairs());
    let keywords = keywords.flatten().map(|(_, value)| value);
    let all = arguments.iter().cloned().chain(keywords);
    all.filter_map(|value| value.as_usize()).max().unwrap_or(0)
}

/// The largest width or precision in a printf format, including the form `%(key)10s`.
fn widest(format: &Value) -> usize {
    let format = format.as_str().unwrap_or_default();
    let fields = format.split(['%', ')']).skip(1);
    let fields = fields.filter_map(|field| field.split(char::is_alphabetic).next());
    let numbers = fields.flat_map(|field| field.split(|c: char| !c.is_ascii_digit()));
    numbers.filter_map(|n| n.parse().ok()).max().unwrap_or(0)
}
