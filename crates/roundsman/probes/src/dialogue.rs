//! The `dialogue` of TCP and UDP probes: data to send and patterns to expect.

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{
    Check, Decoder, Fields, Message, Node, hide_sent, is_empty, message, sent_text, term,
};
use data_encoding::HEXLOWER_PERMISSIVE;
use model::redact::{HIDDEN, hide};
use net::lock;
use serde_json::{Value, json};

use crate::{Pattern, Preparer};

const STEPS_MAX: usize = 100;
/// Keeps the regex of `expect_hex` within the limit for patterns.
const EXPECTED_BYTES_MAX: usize = 1_024;

#[derive(Clone, PartialEq, Eq)]
pub enum Step {
    /// Sends text, with `${…}` expanded and no line break appended.
    Send(Box<str>),
    Bytes(Box<[u8]>),
    /// Reads until the data received since the previous step matches the regex.
    Expect(Box<str>),
}

/// A [`Step`] with its text expanded or its pattern compiled.
pub(crate) enum PreparedStep<P = Pattern> {
    Send(Box<[u8]>),
    Expect(P),
}

pub(crate) fn dialogue(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[Step]>> {
    let at = node.at;
    let items = decoder.list("dialogue", node)?;
    decoder.at_most(at, "dialogue", items.len(), "steps", STEPS_MAX)?;
    Some(items.into_iter().filter_map(|n| step(decoder, n)).collect())
}

fn step(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Step> {
    let at = node.at;
    if is_empty(&node) {
        return decoder.fail(at, needs_one_key());
    }
    let mut fields = decoder.fields("a step", node)?;
    let keys = ["send", "send_hex", "expect", "expect_hex"];
    let count = keys.into_iter().filter(|key| fields.has(key)).count();
    let step = read_step(decoder, &mut fields);
    fields.finish(decoder, &[]);
    if count != 1 {
        decoder.error(at, needs_one_key());
    }
    step
}

fn read_step(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Step> {
    let send = fields.read(decoder, "send", sent_text);
    let bytes = fields.read(decoder, "send_hex", hex);
    let expect = fields.text(decoder, "expect", Check::PATTERN);
    let expect = expect.or(fields.read(decoder, "expect_hex", hex_pattern));
    let send = send.map(Step::Send).or(bytes.map(Step::Bytes));
    send.or(expect.map(Step::Expect))
}

fn needs_one_key() -> Message {
    message!(
        "a step requires exactly one of {}, {}, {} and {}",
        term::key("send"),
        term::key("send_hex"),
        term::key("expect"),
        term::key("expect_hex")
    )
}

/// The regex that matches the specified bytes.
fn hex_pattern(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let bytes = hex(decoder, key, node)?;
    decoder.at_most(node.at, key, bytes.len(), "bytes", EXPECTED_BYTES_MAX)?;
    let escapes: String = bytes.iter().map(|byte| format!(r"\x{byte:02x}")).collect();
    Some(format!("(?-u){escapes}").into())
}

fn hex(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<[u8]>> {
    let text = decoder.expanded(key, node)?;
    let digits: Vec<u8> = text.bytes().filter(|b| !b.is_ascii_whitespace()).collect();
    let bytes = HEXLOWER_PERMISSIVE.decode(&digits).ok().map(Box::from);
    let message = || {
        message!(
            "{} must be pairs of hexadecimal digits, such as \"0a ff\"",
            term::key(key)
        )
    };
    decoder.value(node.at, bytes.ok_or_else(message))
}

pub(crate) fn dialogue_json(dialogue: &[Step]) -> Vec<Value> {
    let step = |step: &Step| match step {
        Step::Send(text) => json!({ "send": hide_sent(text) }),
        Step::Bytes(bytes) if bytes.len() > 4 => json!({ "send_hex": HIDDEN }),
        Step::Bytes(bytes) => json!({ "send_hex": to_hex(bytes) }),
        Step::Expect(pattern) => json!({ "expect": pattern }),
    };
    dialogue.iter().map(step).collect()
}

/// Writes the hidden data of each step into the result of [`dialogue_json`].
pub(crate) fn reveal_dialogue(dialogue: &[Step], json: Option<&mut Value>) {
    let steps = json.and_then(Value::as_array_mut).into_iter().flatten();
    for (step, json) in dialogue.iter().zip(steps) {
        step.reveal(json);
    }
}

impl Step {
    pub(crate) fn reveal(&self, json: &mut Value) {
        match self {
            Self::Send(text) => json["send"] = json!(text),
            Self::Bytes(bytes) => json["send_hex"] = to_hex(bytes).into(),
            Self::Expect(_) => {}
        }
    }
}

fn to_hex(bytes: &[u8]) -> String {
    Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(" ")
}

/// Writes the steps in order, under the tags 4, 5 and 9.
pub(crate) fn put_dialogue(w: &mut Writer, dialogue: &[Step]) {
    for step in dialogue {
        match step {
            Step::Send(text) => w.field_bytes(4, text.as_bytes()),
            Step::Expect(pattern) => w.field_bytes(5, pattern.as_bytes()),
            Step::Bytes(bytes) => w.field_bytes(9, bytes),
        }
    }
}

pub(crate) fn get_step(tag: u64, mut field: Reader<'_>) -> Result<Step, DecodeError> {
    Ok(match tag {
        4 => Step::Send(field.rest_text()?.into()),
        5 => Step::Expect(field.rest_text()?.into()),
        _ => Step::Bytes(field.raw(field.left())?.into()),
    })
}

impl std::fmt::Debug for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Send(text) => write!(f, "Send({})", hide(text)),
            Self::Bytes(_) => write!(f, "Bytes({HIDDEN})"),
            Self::Expect(pattern) => write!(f, "Expect({pattern:?})"),
        }
    }
}

impl Preparer<'_> {
    /// Prepares every step, and marks the data that is sent as secret.
    pub(crate) fn dialogue(&mut self, steps: &[Step]) -> Box<[PreparedStep]> {
        steps.iter().filter_map(|step| self.step(step)).collect()
    }

    fn step(&mut self, step: &Step) -> Option<PreparedStep> {
        match step {
            Step::Send(written) => {
                self.hide_variables(written);
                let text = self.expanded(written)?;
                self.secrets.line(&text);
                Some(PreparedStep::Send(text.into_bytes().into()))
            }
            Step::Bytes(bytes) => {
                let runs = bytes.split(|byte| !byte.is_ascii_graphic()).take(64);
                runs.for_each(|run| self.secrets.add(&String::from_utf8_lossy(run)));
                Some(PreparedStep::Send(bytes.clone()))
            }
            Step::Expect(pattern) => {
                self.hide_variables(pattern);
                let compiled = lock(&self.shared.patterns).line(pattern, &self.expander());
                self.value(compiled).map(PreparedStep::Expect)
            }
        }
    }
}
