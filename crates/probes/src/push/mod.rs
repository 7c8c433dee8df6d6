//! The `push` probe: the target sends heartbeats, which the `health` crate evaluates.

mod config;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use health::{Push, SecretSource};
use net::connect::ConnectOptions;
use net::trace::ProbeError;

use crate::prepare::{NO_CONNECTION, Preparer};
use crate::{ProbeKind, Run};

impl ProbeKind for Push {
    const NAME: &'static str = "push";
    const TAGS: &'static [u64] = &[Self::TAG];

    type Prepared = ();

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn encode(&self, w: &mut Writer) {
        self.put(w);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        Self::get(r)
    }

    fn address(&self) -> &str {
        ""
    }

    fn reads_files(&self) -> bool {
        matches!(self.token, Some(SecretSource::File(_)))
    }

    fn prepare(&self, _: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        Some((NO_CONNECTION, ()))
    }

    async fn run(run: &Run<'_>, (): &Self::Prepared) -> Result<(), ProbeError> {
        // A node evaluates heartbeats itself, so only `roundsman check` gets here.
        run.trace.note("no heartbeat received yet");
        Ok(())
    }
}
