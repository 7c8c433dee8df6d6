//! The `from` key of targets, `defaults` and discovery sources.

use std::collections::BTreeSet;

use base::wire::{Reader, Writer};
use discovery::ListedTarget;
use probes::target::{parse_target, target_to_json};
use serde_json::{Value, json};

use super::*;

fn with_from(from: &str) -> Definition {
    target(&format!("  tcp: a.example:1\n  from: {from}"))
}

fn exported(target: &Definition) -> Value {
    target_to_json(target)["from"].clone()
}

#[test]
fn every_form_survives_the_api_and_the_store() {
    let each = |zones, rule| json!({ "each": zones, "down_if": rule });
    for (from, expected) in [
        ("office", json!(["office"])),
        ("[us, eu]", json!(["eu", "us"])),
        ("[any, all, 7, a$$b]", json!(["7", "a$b", "all", "any"])),
        ("'${HOST}'", json!(["shop.example"])),
        ("any", Value::Null),
        ("{ each: [us, eu] }", each(json!(["eu", "us"]), "majority")),
        ("{ each: eu, down_if: any }", each(json!(["eu"]), "any")),
        ("{ each: all, down_if: all }", each(json!("all"), "all")),
        ("{ each: [all] }", each(json!(["all"]), "majority")),
    ] {
        let target = with_from(from);
        assert_eq!(exported(&target), expected, "{from}");
        let body = target_to_json(&target).to_string();
        assert_eq!(parse_target("t", &body, &|_| None).unwrap(), target);
        let bytes = model::encode_definition(&target);
        assert_eq!(model::decode_definition(&bytes).unwrap(), target);
    }
}

#[test]
fn invalid_zones_are_reported_at_their_position() {
    let long = "z".repeat(65);
    let many = format!("{:?}", Vec::from_iter(0..65));
    for (from, expected) in [
        ("[]", "4:9: 'from' is an empty list"),
        ("{ each: [] }", "4:17: 'each' is an empty list"),
        ("[eu, us, eu]", "4:18: zone 'eu' is listed twice"),
        ("{ down_if: any }", "4:20: 'down_if' requires 'each'"),
        (
            "[eu]\n  down_if: any",
            "5:12: 'down_if' belongs inside 'from'",
        ),
        ("{ each: all, down_if: 2 }", "4:31: 'down_if' must be"),
        ("{ each: all, downif: any }", "4:22: unknown key 'downif'"),
        ("{}", "4:9: 'from' must be a zone, a list of zones, or"),
        ("all", "4:9: 'from: all' is ambiguous"),
        ("{ each: any }", "4:17: 'each' must be 'all' or a list"),
        ("eu,us", "4:9: a node name or zone must not contain"),
        ("[eu, '']", "4:14: a node name or zone must have 1 to"),
        (&long, "4:9: the zone has 65 bytes (limit: 64)"),
        (&many, "4:9: 'from' has 65 zones (limit: 64)"),
    ] {
        let text = format!("targets:\n- name: t\n  tcp: a:1\n  from: {from}");
        assert_errors(&text, &[expected]);
    }
    let errors = errors("targets:\n- name: t\n  push: { every: 1d }\n  from: eu");
    assert!(
        errors[0].starts_with("4:9: 'from' does not apply to a 'push'"),
        "{errors:?}"
    );
}

#[test]
fn the_default_applies_unless_it_is_overridden_or_the_target_is_pushed() {
    let config = valid(
        "targets:
- { name: a, tcp: 'a:1' }
- { name: b, tcp: 'a:1', from: lab }
- { name: c, tcp: 'a:1', from: any }
- { name: d, push: { every: 1d } }
defaults: { from: office }
discover:
- { name: a, file_sd: { files: [a.json] }, probe: tcp }
- { name: b, file_sd: { files: [a.json] }, probe: tcp, from: lab }
- { name: c, file_sd: { files: [a.json] }, probe: tcp, from: any }",
    );
    let from = Value::from_iter(config.targets.iter().map(|target| exported(target)));
    assert_eq!(from, json!([["office"], ["lab"], null, null]));

    let (address, labels) = ("a:1".into(), Default::default());
    let found = BTreeSet::from([ListedTarget { address, labels }]);
    let items = config.shared.items(crate::replicated::DISCOVER);
    for (item, target) in items.iter().zip(&config.targets) {
        // As a node without this file receives the source.
        let resolved =
            SharedSections::default().resolve(crate::replicated::DISCOVER, item, false, &env);
        let Ok(crate::replicated::Resolved::List(source)) = resolved else {
            panic!("{resolved:?}");
        };
        let defined = source.define(&found, &env).0.into_values().next().unwrap();
        assert_eq!(defined.from, target.from);
        assert_eq!(
            source.zones(),
            target.from.as_ref().and_then(|it| it.named())
        );
    }
    assert_eq!(items.len(), 3);
}

#[test]
fn zones_keep_their_bytes() {
    let hex = |from| testkit::fixtures::hex(&model::encode_definition(&with_from(from)));
    let forms = [
        "[eu, us]",
        "{ each: [eu, us], down_if: any }",
        "{ each: all }",
        "{ each: all, down_if: all }",
    ];
    assert_eq!(
        forms.map(hex),
        [
            "010174290802026575020275732a120310010b612e6578616d706c653a31060100040480ade204050380897a0603030302070102",
            "010174290b01010002026575020275732a120310010b612e6578616d706c653a31060100040480ade204050380897a0603030302070102",
            "01017429030101012a120310010b612e6578616d706c653a31060100040480ade204050380897a0603030302070102",
            "01017429030101022a120310010b612e6578616d706c653a31060100040480ade204050380897a0603030302070102"
        ]
    );
}

#[test]
fn a_release_without_zones_finds_no_probe() {
    for from in ["eu", "{ each: all }"] {
        let bytes = model::encode_definition(&with_from(from));
        // An older decoder skips the fields that it does not know.
        let (mut reader, mut known) = (Reader::new(&bytes), Writer::new());
        while let Some((tag, mut field)) = reader.field().unwrap() {
            if !matches!(tag, 41 | 42) {
                known.field_bytes(tag, field.raw(field.left()).unwrap());
            }
        }
        let error = model::decode_definition(&known.finish()).unwrap_err();
        assert!(error.to_string().contains("probe"), "{error}");
    }
}
