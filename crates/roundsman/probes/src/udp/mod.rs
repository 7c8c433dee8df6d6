//! The `udp` probe: a dialogue of datagrams.

mod run;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::Diagnostic;
use config_reader::{Check, Decoder, Node, Object, choice_name, message, put, put_if, term};
use net::{ConnectOptions, FAMILIES, Family, ProbeError, choice_number, get_family, options};

use crate::dialogue::{PreparedStep, Step, dialogue, dialogue_json, get_step, put_dialogue};
use crate::profile::{Address, Scheme, Transport};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// Datagrams to send and the responses to expect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Udp {
    /// `host:port`. May contain `${…}`.
    pub address: Box<str>,
    /// The steps to perform. Each step is one datagram.
    pub dialogue: Box<[Step]>,
    pub family: Family,
}

impl ProbeKind for Udp {
    const NAME: &'static str = "udp";
    const TAGS: &'static [u64] = &[14];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("UDP port");
    const RANK: u8 = 110;
    const ADDRESS: Option<Address> = Some(Address::Socket(&[Transport::Udp]));
    const SCHEMES: &'static [Scheme] = &[Scheme::over("udp", Transport::Udp)];
    /// A check needs a datagram to send.
    const IS_URL_ENOUGH: bool = false;

    type Prepared = Box<[PreparedStep]>;

    /// There is no short form, because the probe needs a payload.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        let mut fields = decoder.fields(term::key("udp"), node)?;
        let address = fields.required_text(decoder, "address", Check::ADDRESS);
        let at = fields.at;
        let steps = fields.require(decoder, "dialogue").take("dialogue");
        let steps = steps.and_then(|node| dialogue(decoder, node));
        let family = options::family(decoder, &mut fields);
        fields.finish(decoder, &[]);
        let sends_first =
            |steps: &[Step]| matches!(steps.first(), Some(Step::Send(_) | Step::Bytes(_)));
        if steps.as_deref().is_some_and(|steps| !sends_first(steps)) {
            let message = message!(
                "{} must start with {} or {}",
                term::key("udp.dialogue"),
                term::key("send"),
                term::key("send_hex")
            );
            decoder.error(at, Diagnostic::conflict("dialogue", message));
        }
        Some(Self {
            address: address?,
            dialogue: steps?,
            family,
        })
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        put(&mut out, "address", &*self.address);
        put(&mut out, "dialogue", dialogue_json(&self.dialogue));
        put_if(&mut out, "ip", choice_name(&FAMILIES, self.family), "any");
        out
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        crate::dialogue::reveal_dialogue(&self.dialogue, json.get_mut("dialogue"));
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.address()
    }

    fn encode(&self, w: &mut Writer) {
        w.field_bytes(1, self.address.as_bytes());
        put_dialogue(w, &self.dialogue);
        w.field_number(6, choice_number(&FAMILIES, self.family));
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut udp = Self {
            address: "".into(),
            dialogue: Box::default(),
            family: Family::Any,
        };
        let mut dialogue = Vec::new();
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => udp.address = field.rest_text()?.into(),
                4 | 5 | 9 => dialogue.push(get_step(tag, field)?),
                6 => udp.family = get_family(field)?,
                _ => {}
            }
        }
        udp.dialogue = dialogue.into();
        Ok(udp)
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn reads_files(&self) -> bool {
        false
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let endpoint = preparer.endpoint(&self.address, None);
        let steps = preparer.dialogue(&self.dialogue);
        Some((preparer.options(endpoint?, self.family, None)?, steps))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
