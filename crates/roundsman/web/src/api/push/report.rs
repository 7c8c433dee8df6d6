//! Turns any query and body into a heartbeat.
//!
//! Nothing here fails: a job rarely reads the response, so a refusal would lose its result. Input
//! that is not understood produces a warning instead.

use base::Duration;
use config_reader::secret::Redactor;
use encoding_rs::{Decoder, UTF_8};
use health::Heartbeat;
use service::Parameters;

use super::excerpt::{Excerpt, lines, summary, tail};
use super::fields::{Fields, NAMES, result_of};

const UNKNOWN_MAX: usize = 8;

/// The part of a request body that has been read.
pub(super) struct Report {
    /// The token of the request. Output may contain it, for example under `set -x`.
    secrets: Redactor,
    /// Converts the body to UTF-8 from the encoding that its byte order mark names, if it has one.
    decoder: Decoder,
    text: Excerpt,
    fields: Fields,
}

impl Report {
    pub(super) fn new(token: Option<&str>) -> Self {
        let mut secrets = Redactor::default();
        secrets.add(token.unwrap_or_default());
        Self {
            secrets,
            decoder: UTF_8.new_decoder(),
            text: Excerpt::default(),
            fields: Fields::default(),
        }
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        let room = self.decoder.max_utf8_buffer_length(bytes.len());
        let mut text = String::with_capacity(room.expect("a chunk of a body fits in memory"));
        // With that much room, the decoder reads all bytes.
        let _ = self.decoder.decode_to_string(bytes, &mut text, false);

        self.text.extend(text.as_bytes());
        self.fields.scan(text.as_bytes());
    }

    /// The heartbeat so far, and warnings for the response.
    pub(super) fn heartbeat(&self, query: &Parameters) -> (Heartbeat, Vec<String>) {
        let is_unknown = |key: &&str| {
            !NAMES.contains(key)
                && !matches!(*key, "token" | "success" | "suffix" | "rid" | "create")
        };
        let unknown = query.keys().filter(is_unknown).take(UNKNOWN_MAX);
        let mut warnings: Vec<String> = unknown
            .map(|key| {
                format!("unknown parameter '{key}'; use status, exit, msg, ping, rid or token")
            })
            .collect();

        // Jobs that were written for Gatus report their result in this parameter.
        let is_true = |value: &str| ["true", "1", "yes"].contains(&&*value.to_lowercase());
        let mut is_well = query.all("success").all(is_true);
        let mut cause = None;
        for name in ["status", "exit"] {
            for value in self.values(query, name) {
                let word = value.split_whitespace().next().unwrap_or_default();
                let result = result_of(name, word);
                // An unreadable result in the query is no evidence of success. In a body it is
                // probably part of the job's output.
                let succeeded = result.unwrap_or(query.get(name).is_none());
                if result.is_none() {
                    let effect = if succeeded {
                        "was ignored"
                    } else {
                        "counts as a failure"
                    };
                    warnings.push(format!(
                        "invalid '{name}' {effect}; use status=up, status=down or exit=NUMBER"
                    ));
                }
                is_well &= succeeded;
                if !succeeded && (name == "exit" || result.is_none()) {
                    let label = if name == "exit" { "exit status" } else { name };
                    let word = self.redact(word);
                    let word = summary(&word[..word.floor_char_boundary(20)]);
                    cause = Some(format!("{label} {word}"));
                }
            }
        }

        let ping = self.values(query, "ping").pop();
        let millis = ping.as_ref().and_then(|ping| ping.parse::<f64>().ok());
        let took = millis.and_then(|millis| Duration::try_from_secs_f64(millis / 1e3).ok());
        if ping.is_some() && took.is_none() {
            warnings.push("invalid 'ping' was ignored; use a number of milliseconds".to_owned());
        }

        let words = self.words(query, is_well, cause).into();
        (
            Heartbeat {
                is_well,
                took,
                words,
            },
            warnings,
        )
    }

    /// The summary and the last lines of a request that reports no result.
    pub(super) fn message(&self, query: &Parameters) -> String {
        self.words(query, false, None)
    }

    /// The values of a field. The query overrides the body.
    fn values(&self, query: &Parameters, name: &str) -> Vec<String> {
        let has_result = query.get("status").or(query.get("exit")).is_some();
        match query.get(name) {
            Some(_) => query.all(name).map(str::to_owned).collect(),
            // The body is a log that happens to begin like a form.
            None if has_result && !self.fields.is_structured() => Vec::new(),
            // Many programs print a `status` of their own, which does not outweigh their exit status.
            None if has_result && name == "status" => {
                Vec::from_iter(self.fields.get(name).filter(|status| status == "down"))
            }
            None => self.fields.get(name).into_iter().collect(),
        }
    }

    /// `text` without credentials. Terminal sequences are removed first, because they would disguise one.
    fn redact(&self, text: &str) -> String {
        let plain = Vec::from_iter(lines(text)).join("\n");
        probes::credentials::redact(&plain, self.secrets.clone())
    }

    fn words(&self, query: &Parameters, is_well: bool, cause: Option<String>) -> String {
        let message = self.redact(&self.values(query, "msg").join("\n"));
        let is_structured = self.fields.is_structured();
        let output = if is_structured && !self.fields.has_stray_text {
            self.fields.get("output").unwrap_or_default()
        } else {
            // Without its zero bytes, UTF-16 that lacks a byte order mark is readable and its secrets can be found.
            String::from_utf8_lossy(self.text.bytes()).replace('\0', "")
        };
        let text = format!("{message}\n{}", self.redact(&output));
        let first = summary(if is_structured { &message } else { &text });
        if is_well {
            return first;
        }
        let last = tail(&text, &first);
        let first = match cause {
            Some(cause) if first.is_empty() => cause,
            Some(cause) => format!("{first} ({cause})"),
            None => first,
        };
        // The empty line marks a summary that the job has chosen.
        let gap = if lines(&message).count() == 1 {
            "\n"
        } else {
            ""
        };
        format!("{first}\n{gap}{last}").trim().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(query: &str, body: impl AsRef<[u8]>) -> (Heartbeat, Vec<String>) {
        let mut report = Report::new(Some("s3cret/"));
        body.as_ref().chunks(7).for_each(|part| report.extend(part));
        assert!(report.text.bytes().len() <= 24 << 10);
        report.heartbeat(&Parameters::read(query))
    }

    #[test]
    fn no_body_hides_the_exit_status_or_the_last_line() {
        let log = "copied ü\n".repeat(10_000) + "disk full";
        let json = log.replace('\n', "\\n");
        let form = log.replace('\n', "%0A");
        let part = |name: &str, value: &str| {
            format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        let parts = [part("out", &log), part("exit", "3"), part("err", &log)];
        let requests: [(&str, Vec<u8>); 19] = [
            ("", "exit=3&msg=GET /?a&exit=0&b=disk full".into()),
            ("", "exit=3&msg=make && make test\ndisk full".into()),
            ("", r#"{"exit":3,"msg":"a 5" } in {disk full"}"#.into()),
            ("", r#"{"exit":3.0,"msg":"disk full"}"#.into()),
            ("exit=3", "{\"msg\":\"starting\"}\npanic: disk full".into()),
            ("exit=3", "\u{1b}[1;31mdisk\u{1b}[0m full".into()),
            ("status=up", "exit=3&msg=disk+full".into()),
            ("", "exit=3\ncopying\ndisk full".into()),
            ("", r#"{"exit":3,"msg":"disk full: "}" found"}"#.into()),
            ("exit=3", log.clone().into()),
            ("exit=3", b"\x80\x98\0\xff\ndisk full".into()),
            ("exit=3", ("é".repeat(50_000) + "disk full").into()),
            ("exit=3", "status=up&exit=0&ping=x&msg=disk+full".into()),
            (
                "",
                format!(r#"{{"a":"{json}","exit":3,"b":"{json}"}}"#).into(),
            ),
            (
                "",
                format!("\u{feff}{{\"exit\": \"3\", \"msg\": \"{log}").into(),
            ),
            (
                "",
                r#"{"exit":3,"a":{"exit":0},"b":"\",\"exit\":0 disk full"}"#.into(),
            ),
            ("", format!("msg={form}&exit=3\n").into()),
            ("", format!("exit=3&msg={log}").into()),
            ("", (parts.concat() + "--b--\r\n").into()),
        ];
        for (at, (query, body)) in requests.into_iter().enumerate() {
            let Heartbeat { is_well, words, .. } = read(query, body).0;
            let first = words.lines().next().unwrap_or_default();
            assert!(!is_well && first.contains("exit status 3"), "{at}: {words}");
            assert!(
                words.contains("disk full") && words.len() <= 1_024,
                "{at}: {words}"
            );
        }
    }

    #[test]
    fn ordinary_output_is_not_a_failure() {
        for body in [
            "",
            "status=up",
            "backup done, a=b",
            "log\nstatus=down",
            "GET /?a=1&status=down\nok",
            "[1]",
            "status=finished files=3",
            r#"{"status": 200, "exit": null, "step": {"exit": 1}}"#,
            "{\"status\":\"down\"}\n{\"retry\":1}",
        ] {
            assert!(read("", body).0.is_well, "{body}");
        }
        assert_eq!(&*read("", "\n  \u{1b}done \r\nmore").0.words, "done");
        assert!(read("exit=0", "status=error retry=1\nstatus=ok").0.is_well);
        assert!(read("exit=0", r#"{"status":1}"#).0.is_well);
        assert!(!read("exit=0", "status=down").0.is_well);
        assert_eq!(&*read("", "--- log\n\nmore\n").0.words, "--- log");
    }

    #[test]
    fn a_body_is_decoded_by_its_byte_order_mark() {
        for body in [
            "{\"status\":\"down\",\"msg\":\"Größe 😀\"}\r\n",
            "msg=Größe 😀&exit=3\r\n",
            "status=down\r\n",
            "Größe 😀\r\n",
        ] {
            let marked = format!("\u{feff}{body}");
            let utf_16 =
                |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
            let encodings: [Vec<u8>; 3] = [
                marked.as_bytes().to_vec(),
                utf_16(u16::to_le_bytes),
                utf_16(u16::to_be_bytes),
            ];
            for bytes in encodings {
                assert_eq!(read("", bytes), read("", body));
            }
        }
    }

    #[test]
    fn the_token_is_masked_in_the_output() {
        let (heartbeat, _) = read("status=down&msg=s3cret/", "+ curl ?token=s3cret%2F");
        assert_eq!(&*heartbeat.words, "***\n\n+ curl ?token=***");
        assert_eq!(&*read("", "s3cret/".replace("", "\0")).0.words, "***");
    }

    #[test]
    fn credentials_in_the_output_are_hidden_and_messages_are_kept() {
        for (output, shown) in [
            (
                "no postgres://me:tulip@db/shop",
                "no postgres://***@db/shop",
            ),
            ("+ PGPASSWORD=tulip pg_dump", "+ PGPASSWORD=*** pg_dump"),
            ("password=\u{1b}[1mtulip\u{1b}[0m", "password=***"),
            ("rejected Bearer primrose", "rejected Bearer ***"),
            ("+ dump --password tulip -v", "+ dump --password *** -v"),
            ("+ curl -u me:tulip host", "+ curl -u *** host"),
            ("url: /bot1:q7ZtLw2KpXv9RbN4mYc8/send.", "url: /***/send."),
            (
                "passed: 12 in /var/backups/shop",
                "passed: 12 in /var/backups/shop",
            ),
        ] {
            assert_eq!(&*read("", output).0.words, shown);
            let query = String::from_iter(url::form_urlencoded::byte_serialize(output.as_bytes()));
            assert_eq!(&*read(&format!("msg={query}"), "").0.words, shown);
        }
    }

    #[test]
    fn an_odd_query_counts_and_produces_a_warning() {
        for (query, is_well, warnings) in [
            ("status=UP&ping=", true, 0),
            ("ping=12ms&run=7&rid=7&create=1", true, 2),
            ("exit=0&exit=2&exit=0", false, 0),
            ("exit=$?", false, 1),
            ("success=true", true, 0),
            ("success=false", false, 0),
            ("status=broken", false, 1),
            ("status=down&msg=a&b%ff", false, 1),
        ] {
            let (heartbeat, found) = read(query, "");
            assert_eq!(
                (heartbeat.is_well, found.len()),
                (is_well, warnings),
                "{query}"
            );
        }
    }
}
