//! Single sign-on against the npm package `oidc-provider`, with each request on another node.

mod site;

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::http::{Server, empty};

use crate::support::client::{Response, TOKEN};
use crate::support::node::Node;
use site::{SECRET, Site, Visitor};

fn sign_in_at_provider(browser: &mut Browser, user: &str) {
    browser.fill("#user", user);
    browser.follow("#go");
}

/// Starts to sign in from the page at `url`, and returns the URL of the provider's form.
fn start_from(browser: &mut Browser, url: &str) -> String {
    browser.open(url);
    browser.follow("#sso");
    let form = browser.eval("location.href");
    form.as_str().expect("a URL").to_owned()
}

#[track_caller]
fn assert_refused(reply: &Response, status: u16, text: &str) {
    assert!(
        reply.status == status && reply.text.contains(text),
        "{reply:?}"
    );
}

#[test]
fn a_user_signs_in_at_the_provider_and_is_the_author_of_changes() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let Some(mut site) = Site::start() else {
        return;
    };
    site.start_provider("RS256", false);
    let url = site.url.clone();
    browser.set_screen(1200, 800, "light");
    start_from(&mut browser, &format!("{url}/"));
    sign_in_at_provider(&mut browser, "eve");
    browser.until_text("main", "The account 'eve' has no role here");
    browser.until_text(".account", "Sign in");
    browser.screenshot(&artifacts().join("sso-no-role.png"));
    browser.call("Network.clearBrowserCookies", json!({}));

    // Two logins are pending at once, as in two tabs.
    let first = start_from(&mut browser, &format!("{url}/nodes"));
    let second = start_from(&mut browser, &format!("{url}/targets/shop?over=1d"));
    for (form, page) in [(first, "/nodes"), (second, "/targets/shop?over=1d")] {
        browser.open(&form);
        sign_in_at_provider(&mut browser, "ann");
        assert_eq!(browser.eval("location.href"), format!("{url}{page}"));
        browser.until_text(".account", "sso:ann");
        browser.until("document.querySelector('.account .user').title === 'Role: operate'");
    }

    // The provider has the user's password, so the node offers none.
    let last_page = browser.eval("location.href");
    for page in ["/", "/access/account"] {
        browser.open(&format!("{url}{page}"));
        browser.until_text(".account", "sso:ann");
        assert_eq!(
            browser.eval("document.querySelector('[type=password]')"),
            json!(null)
        );
    }
    browser.open(last_page.as_str().unwrap());

    browser.until("document.querySelector('#pulse').dataset.state === 'live'");

    // The session needs neither the provider nor the processes that started it.
    site.provider = None;
    site.nodes.iter_mut().for_each(Node::kill);
    Node::boot_all(&mut site.nodes);
    browser.open(&format!("{url}/targets/shop"));
    browser.click("#quiet > summary");
    browser.click("#silence summary");
    browser.follow("#silence button");
    browser.until_text(".notes", "Silenced by sso:ann until ");
    browser.click("#quiet > summary");
    browser.click("#pause summary");
    browser.follow("#pause button");
    browser.until_text(".why.paused", "by sso:ann");
    browser.screenshot(&artifacts().join("sso-author.png"));
    browser.open(&format!("{url}/access"));
    browser.until_text("main", "signed in as sso:ann, with the role operate");
    browser.follow("header button");
    browser.until_text(".account", "Sign in");

    browser.open(&format!("{url}/access"));
    browser.follow("#sso");
    browser.until_text("main", "The identity provider is unavailable");
    site.wait_log("oidc_failed");
    browser.click("#with-token summary");
    browser.fill("#token", TOKEN);
    browser.follow("#use-token");
    browser.until_text("#single-sign-on", &format!("{url}/sign-in/oidc/callback"));
    browser.screenshot(&artifacts().join("sso-access.png"));
    site.nodes[0].cli(&["status"]).success();
}

#[test]
fn only_a_confirmed_login_of_this_browser_starts_a_session() {
    let Some(mut site) = Site::start() else {
        return;
    };
    site.start_provider("ES256", false);
    refuse_foreign_callbacks(&site);
    refuse_invalid_id_tokens(&site);
    refuse_forged_sessions(&site);
    admit_users_after_invented_codes(&site);
    assert!(!site.logs().contains(SECRET));
}

fn refuse_foreign_callbacks(site: &Site) {
    let mut ann = Visitor::default();
    let callback = ann.authorize(site, "ann", "//example.org/");
    let mut forger = ann.clone();
    forger
        .cookies
        .values_mut()
        .for_each(|it| *it = it.replacen('1', "2", 1));
    for (mut visitor, url) in [
        (Visitor::default(), callback.clone()),
        (forger, callback.clone()),
        (ann.clone(), callback.replace("state=", "state=x")),
    ] {
        assert_refused(&visitor.get(&url), 400, "not started in this browser");
    }
    let other_issuer = callback.replace("iss=http", "iss=https");
    assert_refused(
        &ann.clone().get(&other_issuer),
        400,
        "another identity provider",
    );
    assert_eq!(site.requests("POST /token"), 0);

    let mut copy = ann.clone();
    assert_eq!(ann.get(&callback).header("location"), "/up/");
    assert_eq!((ann.role(site), ann.cookies.len()), ("operate", 1));
    assert_eq!((copy.get(&callback).status, copy.role(site)), (502, "none"));
    site.wait_log("invalid_grant");
    assert_refused(
        &Visitor::sign_in(site, "").1,
        403,
        "access_denied (&lt;i&gt;cancelled)",
    );
}

fn refuse_invalid_id_tokens(site: &Site) {
    for (user, cause) in [
        ("other-party", "'azp' does not name this client"),
        ("other-audience", "must contain `roundsman`"),
        ("other-issuer", "Invalid issuer"),
        ("other-nonce", "nonce mismatch"),
        ("other-subject", "Invalid subject"),
        ("other-key", "Signature verification failed"),
        ("expired", "s in the past; synchronize the clocks"),
        ("no-expiry", "the claim 'exp' is missing"),
        ("odd-expiry", "the claim 'exp' must be a time"),
        ("no-nonce", "the claim 'nonce' is missing"),
        ("odd-party", "the claim 'azp' must be a string"),
        ("unsigned", "No signature found"),
        ("edited", "Signature verification failed"),
    ] {
        let (visitor, reply) = Visitor::sign_in(site, user);
        assert_eq!((reply.status, visitor.cookies.len()), (502, 0), "{user}");
        site.wait_log(cause);
    }
    assert_eq!(
        Visitor::sign_in(site, "more-audiences").0.role(site),
        "operate"
    );
}

fn refuse_forged_sessions(site: &Site) {
    let [mut ben, mut mal] = ["ben", "mal"].map(|user| Visitor::sign_in(site, user).0);
    assert_eq!((ben.role(site), mal.role(site)), ("read", "admin"));
    assert!(ben.get(&site.url).text.contains(">sso:ben@example.org<"));
    site.wait_log(r#"name="sso:ben@example.org" subject="ben""#);
    let name = format!(">sso:admin &lt;b&gt; {}<", "x".repeat(90));
    assert!(mal.get(&site.url).text.contains(&name));

    let (name, own) = ben.cookies.pop_first().expect("a session");
    let [own, other] = [&own, &mal.cookies[&name]].map(|it| Vec::from_iter(it.split('.')));
    for at in 0..own.len() {
        let mut mixed = own.clone();
        mixed[at] = other[at];
        ben.cookies.insert(name.clone(), mixed.join("."));
        assert_eq!(ben.role(site), "none", "part {at}");
    }
    let pause = format!("{}/targets/shop/pause", site.url);
    assert_refused(
        &mal.send("POST", &pause, "comment=x"),
        403,
        "earlier session",
    );
}

fn admit_users_after_invented_codes(site: &Site) {
    let discoveries = site.requests("GET /.well-known");
    let (node, mut visitor, mut ann) = (&site.nodes[0], Visitor::default(), Visitor::default());
    let genuine = ann.authorize(site, "ann", "/");
    for _ in 0..40 {
        let start = visitor.get(&node.url("/sign-in/oidc"));
        let state = start
            .header("location")
            .split('&')
            .find(|it| it.starts_with("state="));
        let callback = format!("/sign-in/oidc/callback?code=x&{}", state.expect("a state"));
        assert_eq!(visitor.get(&node.url(&callback)).status, 502);
    }
    ann.get(&genuine.replace(&site.url, &node.url("")));
    assert_eq!(ann.role(site), "operate");
    assert!(site.requests("GET /.well-known") - discoveries <= 2);
    (0..10).for_each(|_| drop(visitor.get(&node.url("/sign-in/oidc"))));
    assert_eq!(visitor.cookies.len(), 5);
}

#[test]
fn sessions_follow_the_config_and_sign_in_follows_the_providers_keys() {
    let Some(mut site) = Site::start() else {
        return;
    };
    for algorithm in ["ES256", "ES256", "HS256"] {
        site.start_provider(algorithm, true);
        // Both nodes have cached the keys of the previous provider.
        for _ in 0..2 {
            let (mut ann, reply) = Visitor::sign_in(&site, "ann");
            assert_eq!(reply.status, 303, "{}", site.logs());
            assert_eq!(ann.get(&site.url).status, 200);
        }
    }
    apply_reloads_at_once(&site);
    read_the_configured_claims(&site);

    let proxy = Server::start(|_| empty(418));
    site.reload(&json!({ "proxy": format!("http://{}", proxy.address) }));
    let start = Visitor::default().get(&format!("{}/sign-in/oidc", site.url));
    assert_refused(&start, 502, "The identity provider is unavailable");
    site.wait_log("418 I'm a teapot");

    site.reload(&json!({ "session": "1s" }));
    let mut ann = Visitor::sign_in(&site, "ann").0;
    assert_eq!(ann.cookies.len(), 1);
    site.nodes[0].wait("the session expires", || ann.get(&site.url).status == 401);
}

fn apply_reloads_at_once(site: &Site) {
    let mut ann = Visitor::sign_in(site, "ann").0;
    let mut events = ann.events(&site.nodes[0]);
    for (changes, role) in [
        (json!({ "roles": { "read": ["staff"] } }), "read"),
        (json!({ "roles": { "admin": ["leads"] } }), "none"),
        (json!({}), "operate"),
        (
            json!({ "client_secret": "another-secret-0123456789" }),
            "none",
        ),
    ] {
        site.reload(&changes);
        assert_eq!(ann.role(site), role, "{changes}");
    }
    assert_eq!(Visitor::sign_in(site, "ann").1.status, 502);
    site.wait_log("invalid_client");
    // The stream ends at the next event.
    let target = json!({ "tcp": site.nodes[0].address, "interval": "100ms", "timeout": "100ms" });
    site.nodes[0].create("mail", &target.to_string());
    std::io::copy(&mut events, &mut std::io::sink()).expect("the stream ends");
}

fn read_the_configured_claims(site: &Site) {
    for claim in ["realm_access.roles", "https://example.org/teams", "email"] {
        let roles = json!({ "admin": ["leads", "kim@example.org"] });
        site.reload(&json!({ "groups_claim": claim, "name_claim": "nickname", "roles": roles }));
        let page = Visitor::sign_in(site, "kim")
            .0
            .get(&format!("{}/access", site.url));
        assert!(
            page.status == 200 && page.text.contains(">sso:Kimberly<"),
            "{claim}"
        );
        // She has entered Kim's address as her own.
        assert_refused(&Visitor::sign_in(site, "eve").1, 403, "has no role");
    }
    site.reload(&json!({ "scopes": ["openid", "profile"] }));
    assert_refused(&Visitor::sign_in(site, "ann").1, 403, "has no role");
    site.wait_log("the provider sent no claim 'groups'");
}

#[test]
fn unused_fields_may_have_any_type_and_unusable_groups_are_explained() {
    let Some(mut site) = Site::start() else {
        return;
    };
    site.start_provider("RS256", false);
    for (user, role) in [
        ("odd", "operate"),
        ("slow-clock", "operate"),
        ("fast-clock", "operate"),
        ("numeric-subject", "read"),
        ("group-keys", "read"),
        ("empty-grants", "read"),
        ("signed-info", "operate"),
        ("signed-info-other-key", "none"),
    ] {
        let found = Visitor::sign_in(&site, user).0.role(&site);
        assert_eq!(found, role, "{user}: {}", site.logs());
    }
    for (user, cause) in [
        ("overage", "use app roles with 'groups_claim: roles'"),
        (
            "group-objects",
            "the claim 'groups' must be a string, a list of strings or an object",
        ),
        (
            "eve",
            "add a group from the claim 'groups' to 'api.oidc.roles'",
        ),
    ] {
        assert_refused(&Visitor::sign_in(&site, user).1, 403, "has no role");
        site.wait_log(cause);
    }
    site.reload(&json!({ "groups_claim": "email", "roles": { "admin": ["kim@example.org"] } }));
    for user in ["odd", "two-addresses"] {
        assert_refused(&Visitor::sign_in(&site, user).1, 403, "has no role");
    }
    site.wait_log("'email_verified'; verify the address");

    site.reload(&json!({ "issuer": format!("{}/tenant", site.issuer) }));
    let start = Visitor::default().get(&format!("{}/sign-in/oidc", site.url));
    assert_eq!(start.status, 502);
    site.wait_log("/tenant; correct 'api.oidc.issuer'");
}

#[test]
fn invalid_settings_are_errors_and_doubtful_ones_are_warnings() {
    let valid = format!(
        "api:\n  url: https://checks.example.org\n  oidc: {{ issuer: 'https://id.example.org', \
         client_id: x, client_secret: '{SECRET}', roles: {{ admin: [leads] }}, session: 1h }}"
    );
    let messages = |text: &str| match config::parse("c.yaml", text, &|_| None) {
        Ok(config) => format!("valid: {:?}", config.warnings(base::Wall(0))),
        Err(errors) => format!("{errors:?}"),
    };
    assert_eq!(messages(&valid), "valid: []");
    for (old, new, expected) in [
        ("https://id", "http://id", "only on loopback"),
        (
            "org',",
            "org/.well-known/openid-configuration',",
            "remove '/.well-known",
        ),
        ("url: https://checks.example.org", "", "requires 'api.url'"),
        ("client_secret:", "name_claim:", "requires 'client_secret'"),
        ("admin:", "root:", "unknown key 'root'"),
        ("1h", "31d", "from 1s to 30d"),
        ("[leads]", "[]", "valid: [\"'api.oidc.roles' has no groups"),
        (
            "admin: [leads] }, session: 1h }",
            "read: [leads] } }\n  read: open",
            "valid: [\"'api.oidc.roles' grants the role read",
        ),
        (SECRET, "short", "valid: [\"the client secret"),
    ] {
        let found = messages(&valid.replace(old, new));
        assert!(found.contains(expected), "{found}");
    }
}
