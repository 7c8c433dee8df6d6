//! No text in a name, a label or a detail makes a sink send something that its receiver rejects.

use base::Rng;
use model::alerting::Item;
use model::text::{DETAIL_MAX, shortened};

use super::services::{SERVICES, assert_within_limits, sink};
use super::*;
use crate::sinks::KINDS;
use crate::sinks::mail::tests as smtp;

/// Text that has a meaning in some sink's format, or that grows when it is encoded, between bars.
const PIECES: &str = "\0|\r\n|\n|\n.\n|\t|\u{1b}[|\u{7f}|\u{85}|\u{2028}|\u{feff}|\u{ffff}|\u{10ff80}| |a|7|é|€|😀|\
                      &|<|>|\"|'|\\|*|_|`|@|](|=?|%|{{|; |https://a.example/";
const TEMPLATES: &str =
    "{ title: '{{ title }}', body: '{{ items[0].detail }} {{ items[0].labels }}' }";

/// At most `limit` bytes: a mixture of pieces, or a long run of one.
fn any_text(rng: &mut Rng, limit: usize) -> String {
    let pieces = Vec::from_iter(PIECES.split('|'));
    let mut text = String::new();
    for _ in 0..=rng.below(8) {
        let piece = pieces[rng.below(pieces.len() as u64) as usize];
        text += &piece.repeat(if rng.chance(15) { limit } else { 1 });
    }
    shortened(&text, limit)
}

fn any_name(rng: &mut Rng) -> Arc<str> {
    let text = any_text(rng, 800).replace(char::is_control, " ");
    String::from_iter(text.chars().take(model::Definition::NAME_MAX)).into()
}

fn any_message(rng: &mut Rng, mut message: Message) -> Message {
    let mut shared = Subject::clone(&message.items[0].subject);
    shared.labels = (0..rng.below(4))
        .map(|_| (any_text(rng, 100).into(), any_text(rng, 10_000).into()))
        .collect();
    shared.group = Some(any_text(rng, 1_000).into());
    shared.address = any_text(rng, 3_000).into();
    shared.asset_name = Some(any_text(rng, DETAIL_MAX).into());
    let detail_limit = if rng.chance(50) { 100 } else { DETAIL_MAX };
    shared.detail = Some(any_text(rng, detail_limit).into());

    let held_by: Arc<str> = any_text(rng, 4_096).into();
    for item in &mut message.items {
        let subject = Subject {
            name: any_name(rng),
            ..shared.clone()
        };
        *item = Item {
            subject: Arc::new(subject),
            held_by: Some(Arc::clone(&held_by)),
            ..item.clone()
        };
    }
    message
}

/// Asserts the rules of a service that concern characters.
fn assert_well_formed(kind: &str, body: &Value) {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    match kind {
        "alertmanager" => {
            let valid = regex::Regex::new("^[a-zA-Z_][a-zA-Z0-9_]*$").unwrap();
            for (name, value) in body[0]["labels"].as_object().unwrap() {
                assert!(valid.is_match(name) && value != "", "{name:?}");
            }
        }
        "pagerduty" => {
            assert_ne!(text(&body["payload"]["source"]).trim(), "");
            for link in body["links"].as_array().unwrap() {
                assert!(!text(&link["href"]).contains(char::is_control), "{link}");
            }
        }
        "telegram" if body["parse_mode"] == "HTML" => {
            let entity = regex::Regex::new("&(amp|lt|gt|quot|#39);").unwrap();
            let html = text(&body["text"]);
            assert!(!entity.replace_all(&html, "").contains(['<', '>', '&']));
        }
        _ => {}
    }
}

#[test]
#[expect(clippy::print_stderr, reason = "it is shown with the failure")]
fn no_name_label_or_detail_fails_any_sink() {
    // Besides these, there are `exec`, `mail`, and `alive`, which sends no text.
    assert_eq!(SERVICES.len() + 3, KINDS.len());
    let server = Server::accepting();
    let (port, transcripts) = smtp::serve(false);
    let samples = of_every_state("s");

    for seed in world::seeds(samples.len() as u64) {
        eprintln!("seed {seed}");
        let rng = &mut Rng::new(seed);
        let message = any_message(rng, samples[seed as usize % samples.len()].clone());
        let templates = if rng.chance(25) {
            format!(", message: {TEMPLATES}")
        } else {
            String::new()
        };
        let send = |keys: &str| assert_eq!(deliver(keys, &message), Answer::Delivered, "{keys}");

        for service @ (kind, _) in SERVICES {
            let has_templates = !matches!(kind, "webhook" | "alertmanager");
            send(&(sink(service, &server.url) + if has_templates { &templates } else { "" }));
            assert_within_limits(kind, &received(&server));
            assert_well_formed(kind, &received(&server));
        }

        send("exec: ['true']");

        send(&(smtp::mail(port, "to: b@shop.example") + &templates));
        let transcript = transcripts.recv().unwrap();
        assert_eq!(transcript.matches("\n.\n").count(), 1);
        for line in transcript.split('\n') {
            let is_printable = line.bytes().all(|byte| matches!(byte, b' '..=b'~'));
            assert!(is_printable && line.len() <= 998, "{line:?}");
        }
    }
}
