//! Parses the parts of a JSON body that rules read, within a memory budget.
//!
//! A tree of small objects takes about 70 times the size of its text. Members that no path can
//! reach are only checked for syntax.

use std::cell::Cell;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// Estimated bytes per value, including the spare capacity of its container.
const VALUE_SIZE: usize = 64;
/// The first allocation of an array.
const ARRAY_SIZE: usize = 64;
/// The first B-tree node of an object.
const OBJECT_SIZE: usize = 512;

#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) root: Value,
    pub(crate) values: usize,
    pub(crate) depth: usize,
}

impl Document {
    /// Keeps the values under `prefixes`. Exceeding `budget` bytes is the only data error.
    pub(crate) fn parse(
        text: &[u8],
        prefixes: &[&[String]],
        budget: usize,
    ) -> serde_json::Result<Self> {
        let usage = Usage {
            left: Cell::new(budget),
            ..Usage::default()
        };
        let mut parser = serde_json::Deserializer::from_slice(text);
        let root = Builder {
            usage: &usage,
            prefixes,
            depth: 0,
        }
        .deserialize(&mut parser)?;
        parser.end()?;
        Ok(Self {
            root,
            values: usage.values.get(),
            depth: usage.depth.get(),
        })
    }
}

#[derive(Default)]
struct Usage {
    left: Cell<usize>,
    values: Cell<usize>,
    depth: Cell<usize>,
}

#[derive(Clone, Copy)]
struct Builder<'a> {
    usage: &'a Usage,
    /// The prefixes that lead through this value. One that has ended keeps all of it.
    prefixes: &'a [&'a [String]],
    depth: usize,
}

impl Builder<'_> {
    fn spend<E: Error>(self, bytes: usize) -> Result<(), E> {
        let left = self.usage.left.get().checked_sub(bytes);
        self.usage
            .left
            .set(left.ok_or_else(|| E::custom("memory budget exceeded"))?);
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Builder<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        self.spend(VALUE_SIZE)?;
        self.usage.values.update(|count| count + 1);
        self.usage.depth.update(|depth| depth.max(self.depth));
        parser.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Builder<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        self.spend(value.len())?;
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        self.spend(ARRAY_SIZE)?;
        let mut items = Vec::new();
        let depth = self.depth + 1;
        while let Some(item) = input.next_element_seed(Self { depth, ..self })? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        self.spend(OBJECT_SIZE)?;
        let mut members = Map::new();
        let depth = self.depth + 1;
        let mut prefixes: Vec<&[String]> = Vec::new();
        while let Some(key) = input.next_key::<String>()? {
            let leads_here =
                |prefix: &&[String]| prefix.get(self.depth).is_none_or(|name| *name == key);
            prefixes.clear();
            prefixes.extend(self.prefixes.iter().copied().filter(leads_here));
            if prefixes.is_empty() {
                input.next_value::<IgnoredAny>()?;
                continue;
            }
            self.spend(VALUE_SIZE + key.len())?;
            let builder = Builder {
                prefixes: &prefixes,
                depth,
                usage: self.usage,
            };
            members.insert(key, input.next_value_seed(builder)?);
        }
        Ok(members.into())
    }
}
