//! `api.tokens` and `api.read: tokens`.

use super::*;

#[test]
fn named_tokens_have_roles_and_are_redacted() {
    let config = valid(
        "api:\n  read: tokens\n  tokens:\n  - { name: ann, role: operate, token: \"${TOKEN}\" }\n",
    );
    let expected = Token {
        name: "ann".into(),
        role: Role::Operate,
        secret: Secret::new("t0ken"),
    };
    assert_eq!(config.api.tokens, [expected]);
    assert_eq!(config.api.readers, Some(ReadCredentials::default()));
    assert!(!format!("{config:?}").contains("t0ken"));
}

#[test]
fn ambiguous_or_incomplete_tokens_are_errors() {
    for (item, expected) in [
        ("name: ann, role: read, token: x4", "duplicate token name"),
        (
            "name: admin, role: read, token: x4",
            "belongs to 'api.token'",
        ),
        ("name: ben, role: read, token: x1", "value as 'api.token'"),
        ("name: ben, role: admin, token: x2", "value as 'api.read'"),
        ("name: ben, role: read, token: x3", "value as 'ann'"),
        ("name: ben, role: root, token: x4", "read, operate or admin"),
        ("name: ben, token: x4", "required key 'role'"),
        ("name: ben, role: read", "requires 'token' or 'token_file'"),
        ("name: ann (ben), role: read, token: x4", "a token's name"),
    ] {
        let errors = errors(&format!(
            "api:\n  tokens:\n  - {{ name: ann, role: admin, token: x3 }}\n  - {{ {item} }}\n  \
             token: x1\n  read: {{ token: x2 }}\n"
        ));
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].starts_with("4:"), "{errors:?}");
        assert!(errors[0].contains(expected), "{errors:?}");
    }
}

#[test]
fn reads_can_be_restricted_to_the_generated_token() {
    let readers = valid("api: { read: tokens }").api.readers;
    assert_eq!(readers, Some(ReadCredentials::default()));
}

#[test]
fn a_read_token_on_a_node_with_open_reads_is_a_warning() {
    let warnings = |read: &str| {
        let text = format!("api: {{ {read} tokens: [{{ name: tv, role: read, token: x1 }}] }}");
        valid(&text).warnings(base::Wall(0)).join("\n")
    };
    assert!(warnings("read: open,").contains("remove 'api.read: open'"));
    assert!(!warnings("").contains("api.read"));
}
