//! A check judges the user's own domain, or is inconclusive and names the remedy.

use super::*;

const NO_DATE: InconclusiveReason = InconclusiveReason::NoExpiryDate;

fn not_found() -> String {
    response(404, "", r#"{"errorCode":404}"#)
}

#[test]
fn a_private_suffix_is_looked_up_only_if_the_user_names_it() {
    let registry = Registry::start();
    for (name, domain) in [
        ("www.shop.uk.com", "shop.uk.com"),
        ("shop.pp.ua", "shop.pp.ua"),
        ("uk.com", "uk.com"),
        ("s3.amazonaws.com", "s3.amazonaws.com"),
    ] {
        let detail = registry.check(MINUTE, name).detail.unwrap();
        assert_eq!(*detail, format!("{domain} is registered"));
        assert!(path(&registry.server.last()).ends_with(&format!("/{domain}")));
    }
}

#[test]
fn the_registry_of_the_parent_decides_nothing_about_a_name_below_a_private_suffix() {
    for reply in [
        not_found(),
        response(400, "", ""),
        object("uk.com", 999, "active"),
    ] {
        let registry = Registry::responding(reply);
        let file = json!({ "services": [[["com"], [registry.url()]]] });
        let bootstrap = Server::start(move |_| rdap(&file));
        let keys = format!("bootstrap: 'http://{}/'", bootstrap.address);
        let outcome = registry.check_with(MINUTE, "shop.uk.com", &keys);
        assert_inconclusive(&outcome, NO_DATE, "owner of uk.com; set 'expires'");
        assert_eq!(outcome.domain_expiry, None);
        registry.respond(object("other.com", 99, "active"));
        assert_passed(&registry.check_with(Duration::from_secs(1), "other.com", &keys));
    }
}

#[test]
fn a_domain_that_exists_in_the_dns_is_not_reported_as_unregistered() {
    let registry = Registry::responding(not_found());
    for name in ["gone.live.example", "mail-only.example"] {
        let outcome = registry.check(MINUTE, name);
        assert_inconclusive(&outcome, NO_DATE, "exists in the DNS; set 'expires'");
    }
}

#[test]
fn the_expiry_event_may_have_a_name_of_the_registrys_own() {
    for action in ["Record expires", "soft expiration"] {
        let event = json!({ "eventAction": action, "eventDate": "2099-08-13" });
        let reply = rdap(&json!({ "objectClassName": "domain", "events": [event] }));
        assert_passed(&Registry::responding(reply).check(MINUTE, "example.kg"));
    }
}
