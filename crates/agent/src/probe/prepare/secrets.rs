//! Collects the secrets that a probe sends, so that they can be removed from its outcomes.

use health::{BodyRule, Http, Probe, Step};

use super::{Ask, Work};
use crate::probe::request::Request;
use crate::secret::Redactor;

impl Work<'_> {
    pub(super) fn secrets(&self, probe: &Probe, ask: &Ask) -> Option<Box<Redactor>> {
        let mut secrets = Redactor::default();
        match (probe, ask) {
            (Probe::Http(http), Ask::Http(ask)) => {
                self.http_secrets(http, &ask.request, &mut secrets)
            }
            (Probe::Tcp(tcp) | Probe::Tls(tcp), _) => {
                self.dialogue_secrets(&tcp.dialogue, &mut secrets)
            }
            (Probe::Udp(udp), _) => self.dialogue_secrets(&udp.dialogue, &mut secrets),
            (Probe::Grpc(grpc), _) => self.variables(&grpc.service, &mut secrets),
            (Probe::Dns(dns), _) => dns
                .records
                .iter()
                .for_each(|record| self.variables(record, &mut secrets)),
            (Probe::Exec(exec), Ask::Exec(ask)) => {
                for (at, (written, part)) in exec.command.iter().zip(&ask.command).enumerate() {
                    self.variables(written, &mut secrets);
                    secrets.text(part);
                    secrets.option(part, ask.command.get(at + 1).map_or("", |next| next));
                }
            }
            _ => {}
        }
        (!secrets.is_empty()).then(|| Box::new(secrets))
    }

    fn http_secrets(&self, http: &Http, request: &[u8], secrets: &mut Redactor) {
        if let Some(request) = Request::parse(request) {
            request.secrets(secrets);
            // A path segment that comes from a variable may be a token.
            let path = request
                .path
                .split('?')
                .next()
                .filter(|_| http.url.contains("${"));
            let segments = path.unwrap_or_default().split('/');
            segments
                .filter(|segment| !http.url.contains(segment))
                .for_each(|segment| secrets.add(segment));
        }
        if let Some(proxy) = &http.proxy {
            secrets.url(&self.expander()(proxy).unwrap_or_default());
        }
        self.variables(http.body.as_deref().unwrap_or_default(), secrets);
        for rule in &http.expect.body {
            if let BodyRule::Json(rule) = rule {
                self.variables(&rule.value, secrets);
            }
        }
    }

    fn dialogue_secrets(&self, dialogue: &[Step], secrets: &mut Redactor) {
        for step in dialogue {
            match step {
                Step::Send(text) => {
                    self.variables(text, secrets);
                    secrets.line(&self.expander()(text).unwrap_or_default());
                }
                Step::Bytes(bytes) => {
                    let runs = bytes.split(|byte| !byte.is_ascii_graphic()).take(64);
                    runs.for_each(|run| secrets.add(&String::from_utf8_lossy(run)));
                }
                Step::Expect(pattern) => self.variables(pattern, secrets),
            }
        }
    }

    /// For an API user, seeing which text is redacted would confirm a guess of a variable's value.
    fn variables(&self, written: &str, secrets: &mut Redactor) {
        if self.is_trusted {
            secrets.variables(written);
        }
    }
}
