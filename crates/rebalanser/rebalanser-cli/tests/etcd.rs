//! The program's TLS settings for etcd. The tests of `registry` cover the connection itself.
#![cfg(feature = "etcd")]

/// Fails if the variables apply to an unencrypted registry, or override the flags.
#[test]
fn files_come_from_flags_or_from_etcdctls_variables() {
    let error_of = |url: &str, flags: &[&str]| {
        let output = testkit::command(testkit::rebalanser!())
            .args(["status", "--group", "orders", "--registry", url])
            .args(flags)
            .env("ETCDCTL_CACERT", "/no/such/variable.pem")
            .output();
        String::from_utf8_lossy(&output.expect("the program").stderr).into_owned()
    };
    for url in ["etcds://127.0.0.1:1", "https://127.0.0.1:1"] {
        let (variable, flag) = (
            error_of(url, &[]),
            error_of(url, &["--cacert", "/no/such/flag.pem"]),
        );
        assert!(
            variable.contains("cannot read /no/such/variable.pem"),
            "{variable}"
        );
        assert!(flag.contains("cannot read /no/such/flag.pem"), "{flag}");
    }
    let plain = error_of("etcd://127.0.0.1:1", &[]);
    assert!(plain.contains("is unreachable"), "{plain}");
    let refused = error_of("etcd://127.0.0.1:1", &["--cacert", "/no/such/flag.pem"]);
    assert!(refused.contains("use etcds://"), "{refused}");
}
