//! How the program is told of an etcd behind TLS. Whether it then talks to one is `registry`'s to show.
#![cfg(feature = "etcd")]

mod process;

use process::program;

/// Broken by reading variables for a registry that isn't encrypted, and by preferring them to flags.
#[test]
fn files_come_from_flags_or_from_etcdctls_variables() {
    let said = |url: &str, flags: &[&str]| {
        let asked = program()
            .args(["status", "--group", "orders", "--registry", url])
            .args(flags)
            .env("ETCDCTL_CACERT", "/no/such/variable.pem")
            .output();
        String::from_utf8_lossy(&asked.expect("the program").stderr).into_owned()
    };
    for url in ["etcds://127.0.0.1:1", "https://127.0.0.1:1"] {
        let (variable, flag) = (
            said(url, &[]),
            said(url, &["--cacert", "/no/such/flag.pem"]),
        );
        assert!(
            variable.contains("cannot read /no/such/variable.pem"),
            "{variable}"
        );
        assert!(flag.contains("cannot read /no/such/flag.pem"), "{flag}");
    }
    let plain = said("etcd://127.0.0.1:1", &[]);
    assert!(plain.contains("is unreachable"), "{plain}");
    let refused = said("etcd://127.0.0.1:1", &["--cacert", "/no/such/flag.pem"]);
    assert!(refused.contains("use etcds://"), "{refused}");
}
