//! The time and memory that one evaluation may use, and a JSON parser that stays within them.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

use cel::common::types::{CelBool, CelDouble, CelList, CelMap, CelMapKey, CelNull, CelString};
use cel::common::value::{BuiltinRef, Val};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The limit for the body's values and all copies of them together. Freed memory is not credited.
pub(super) const MEMORY_MAX: usize = 128 << 20;
/// The approximate size of a value or key, apart from its text.
const VALUE_SIZE: usize = 96;

pub(super) struct Budget {
    until: Instant,
    used: AtomicUsize,
}

impl Budget {
    pub(super) const fn new(until: Instant) -> Self {
        Self {
            until,
            used: AtomicUsize::new(0),
        }
    }

    /// After one failure, all further calls fail too.
    pub(super) fn charge(&self, bytes: usize) -> Result<(), &'static str> {
        if self.used.fetch_add(bytes, Relaxed) + bytes > MEMORY_MAX {
            return Err("the CEL evaluation needs too much memory (limit: 128 MiB)");
        }
        if Instant::now() < self.until {
            Ok(())
        } else {
            Err("the CEL evaluation timed out")
        }
    }

    /// Charges for a copy of `value`.
    pub(super) fn charge_for(&self, value: &dyn Val) -> Result<(), &'static str> {
        self.charge(0)?;
        self.charge(size(value))
    }

    /// Parses JSON as Go does: every number is a double. The parser limits nesting to 128 levels.
    pub(super) fn parse(&self, body: &[u8]) -> Result<Box<dyn Val>, String> {
        let text = String::from_utf8_lossy(body);
        let mut parser = serde_json::Deserializer::from_str(&text);
        let value = Json(self).deserialize(&mut parser);
        let value = value.and_then(|value| parser.end().map(|()| value));
        value.map_err(|error| format!("cannot parse the body as JSON: {error}"))
    }
}

fn size(value: &dyn Val) -> usize {
    let content = match value.as_builtin() {
        BuiltinRef::String(text) => text.inner().len(),
        BuiltinRef::Bytes(bytes) => bytes.inner().len(),
        BuiltinRef::List(list) => list.inner().iter().map(|it| size(it.as_ref())).sum(),
        BuiltinRef::Map(map) => {
            let entries = map.inner().iter();
            entries
                .map(|(key, it)| size(key.inner()) + size(it.as_ref()))
                .sum()
        }
        _ => 0,
    };
    VALUE_SIZE + content
}

#[derive(Clone, Copy)]
struct Json<'a>(&'a Budget);

impl<'de> DeserializeSeed<'de> for Json<'_> {
    type Value = Box<dyn Val>;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Self::Value, D::Error> {
        self.0.charge(VALUE_SIZE).map_err(D::Error::custom)?;
        parser.deserialize_any(self)
    }
}

#[expect(clippy::cast_precision_loss, reason = "Go rounds large integers too")]
impl<'de> Visitor<'de> for Json<'_> {
    type Value = Box<dyn Val>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(Box::new(CelNull))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Box::new(CelBool::from(value)))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.visit_f64(value as f64)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Box::new(CelDouble::from(value)))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        self.0.charge(text.len()).map_err(E::custom)?;
        Ok(Box::new(CelString::from(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(self)? {
            list.push(item);
        }
        Ok(Box::new(CelList::from(list)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = HashMap::new();
        while let Some(key) = entries.next_key::<String>()? {
            self.0
                .charge(VALUE_SIZE + key.len())
                .map_err(A::Error::custom)?;
            map.insert(CelMapKey::from(key), entries.next_value_seed(self)?);
        }
        Ok(Box::new(CelMap::from(map)))
    }
}
