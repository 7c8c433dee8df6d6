//! One line of Maelstrom's protocol: a sender, a receiver and a typed body.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The fields of a body.
pub(crate) type Body = Map<String, Value>;

/// The longest line that is read, in bytes; a longer one is an error of its writer.
pub(crate) const LINE_MAX: u64 = 16 << 20;

/// A message; `id`, which Maelstrom adds for its own log, is dropped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Message {
    /// The sender: a node (`n1`) or a client (`c1`).
    pub src: String,
    /// The receiver.
    pub dest: String,
    /// At least `type`; `msg_id` if an answer is wanted, `in_reply_to` if it is one.
    pub body: Body,
}

impl Message {
    /// A message whose body is this object.
    ///
    /// # Panics
    /// If `body` is not an object. That is a bug of the caller, and no peer can cause it.
    #[must_use]
    pub fn new(src: &str, dest: &str, body: Value) -> Self {
        let Value::Object(body) = body else {
            panic!("a body is an object, not {body}");
        };
        Self {
            src: src.to_owned(),
            dest: dest.to_owned(),
            body,
        }
    }

    /// The body's `type`, or an empty string.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.text("type").unwrap_or_default()
    }

    /// A text field of the body.
    #[must_use]
    pub fn text(&self, field: &str) -> Option<&str> {
        self.body.get(field).and_then(Value::as_str)
    }

    /// The answer to this message: `body` with `in_reply_to`.
    #[must_use]
    pub fn answer(&self, mut body: Body) -> Self {
        if let Some(id) = self.body.get("msg_id") {
            body.insert("in_reply_to".to_owned(), id.clone());
        }
        Self {
            src: self.dest.clone(),
            dest: self.src.clone(),
            body,
        }
    }

    /// An error response to this message.
    pub(crate) fn refuse(&self, (code, text): Refusal) -> Self {
        self.answer(object(
            json!({"type": "error", "code": code.0, "text": text}),
        ))
    }

    /// The message as one line, with its end.
    #[must_use]
    pub fn line(&self) -> Vec<u8> {
        let mut line = serde_json::to_vec(self).expect("maps with text keys are always JSON");
        line.push(b'\n');
        line
    }
}

/// Why a request was refused.
pub(crate) type Refusal = (Code, String);

/// A field that the request can't do without.
pub(crate) fn field<'a>(message: &'a Message, name: &str) -> Result<&'a Value, Refusal> {
    message.body.get(name).ok_or_else(|| {
        let text = format!("{} without {name:?}", message.kind());
        (Code::MALFORMED_REQUEST, text)
    })
}

pub(crate) fn object(value: Value) -> Body {
    let Value::Object(body) = value else {
        unreachable!("every body here is written as an object")
    };
    body
}

/// The code of an `error` body.
///
/// With 0, 13 and codes from 1000 on, the outcome is unknown. With all others, the operation
/// definitely failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code(pub i64);

impl Code {
    /// No answer in time; it may have happened.
    pub const TIMEOUT: Self = Self(0);
    /// No node of this name.
    pub const NODE_NOT_FOUND: Self = Self(1);
    /// This node does not know the type.
    pub const NOT_SUPPORTED: Self = Self(10);
    /// The node cannot serve the request yet, for example before `init`.
    pub const TEMPORARILY_UNAVAILABLE: Self = Self(11);
    /// The request lacks a field, or one has the wrong type.
    pub const MALFORMED_REQUEST: Self = Self(12);
    /// The node broke in the middle; it may have happened.
    pub const CRASH: Self = Self(13);
    /// Given up; it did not happen.
    pub const ABORT: Self = Self(14);
    /// The key does not exist.
    pub const KEY_DOES_NOT_EXIST: Self = Self(20);
    /// A condition of the operation does not hold.
    pub const PRECONDITION_FAILED: Self = Self(22);

    /// Whether the operation surely did not happen.
    #[must_use]
    pub const fn is_definite(self) -> bool {
        self.0 != Self::TIMEOUT.0 && self.0 != Self::CRASH.0 && self.0 < 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_goes_to_the_sender_and_names_its_request() {
        let question = Message::new("c1", "n1", json!({"type": "read", "msg_id": 7}));
        let Value::Object(body) = json!({"type": "read_ok"}) else {
            unreachable!("written as an object")
        };
        let answer = question.answer(body);
        let expected = json!({"type": "read_ok", "in_reply_to": 7});
        assert_eq!(answer, Message::new("n1", "c1", expected));
    }

    #[test]
    fn the_field_that_maelstrom_adds_is_dropped() {
        let line = r#"{"id":3,"src":"c1","dest":"n1","body":{"type":"echo"}}"#;
        let message: Message = serde_json::from_str(line).unwrap();
        assert_eq!(message.kind(), "echo");
        assert!(
            !String::from_utf8(message.line())
                .unwrap()
                .contains("\"id\"")
        );
    }

    #[test]
    fn timeouts_crashes_and_custom_codes_are_indefinite() {
        for open in [Code::TIMEOUT, Code::CRASH, Code(1_000), Code(4_711)] {
            assert!(!open.is_definite(), "{open:?}");
        }
        for sure in [1, 10, 11, 12, 14, 20, 21, 22, 30] {
            assert!(Code(sure).is_definite(), "{sure}");
        }
    }
}
