//! The web UI in Chromium, with a fake node. `cli` tests it with the real binary.

use std::net::SocketAddr;
use std::sync::Arc;

use agent::handle::NodeHandle;
use health::{Reason, State};
use roundsman_web as web;
use testkit::browser::{Browser, artifacts};

use crate::{fake, uptime, user};

/// Serves `handle` on a separate thread until the process exits.
pub(crate) fn serve(handle: Arc<NodeHandle>) -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    listener.set_nonblocking(true).expect("a socket option");
    std::thread::spawn(move || {
        runtime().block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
            web::serve(listener, handle, 100).await;
        });
    });
    address
}

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().expect("a runtime")
}

pub(crate) fn browser() -> Option<Browser> {
    Browser::installed()
}

const ROWS: &str = "document.querySelectorAll('tr[data-key]').length";
const FIRST: &str = "document.querySelector('tr[data-key]').dataset.key";
const FOCUSED: &str = "document.activeElement.textContent";

#[test]
fn the_page_updates_in_a_browser() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(60);
    let address = serve(Arc::clone(&handle));
    browser.set_screen(1400, 900, "light");
    browser.open(&format!("http://{address}/"));
    browser.until("document.querySelector('#pulse').dataset.state === 'live'");
    browser.eval("window.isTheSamePage = true");

    // A change appears without a reload and is announced to screen readers.
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    browser.until("document.querySelector('[data-key=\"shop-eu-0000\"]').className === 'down'");
    browser.until(
        "document.querySelector('#said').textContent.startsWith('shop-eu-0000 is down: refused')",
    );
    assert_eq!(browser.eval("document.title"), "(3 down) roundsman");
    assert_eq!(browser.eval("window.isTheSamePage"), true);

    // Search narrows while typing, and Escape clears it.
    browser.press("/");
    browser.type_text("login");
    browser.until(&format!("{ROWS} === 8"));
    browser.until("location.search === '?q=login'");
    browser.press("Escape");
    browser.until(&format!("{ROWS} === 60"));

    // Keys move between rows; the focus outlives a change that moves its row.
    browser.press("ArrowDown");
    browser.press("j");
    browser.press("k");
    let first = browser.eval(FIRST);
    assert_eq!(browser.eval(FOCUSED), first);
    let first = first.as_str().expect("a name").to_owned();
    fake::change(&handle, &first, State::Up, Reason::None);
    browser.until(&format!("{FIRST} !== '{first}'"));
    assert_eq!(browser.eval(FOCUSED), first.as_str());
    let last = "[...document.querySelectorAll('[data-row]')].at(-1)";
    browser.eval(&format!("{last}.focus()"));
    let worse = browser.eval(FOCUSED).as_str().expect("a name").to_owned();
    fake::change(&handle, &worse, State::Down, Reason::Reset);
    browser.until(&format!("{last}.textContent !== '{worse}'"));
    assert_eq!(browser.eval(FOCUSED), worse.as_str());
    browser.eval(&format!(
        "document.querySelector('[data-key=\"{first}\"] a').focus()"
    ));
    browser.press("Enter");
    browser.until(&format!("location.pathname === '/targets/{first}'"));
    browser.until("document.querySelector('.who') && document.readyState === 'complete'");
    browser.press("Escape");
    browser.until("location.pathname === '/'");

    assert_eq!(browser.console_errors(), [""; 0]);
    browser.screenshot(&artifacts().join("page-invented.png"));
}

#[test]
fn an_open_public_page_shows_nothing_as_up_while_it_cannot_be_updated() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(12);
    fake::label(&handle, "shop-eu-0000", "status_page", "Web shop");
    browser.open(&format!("http://{}/status", serve(handle)));
    let is_green = "!!document.querySelector('.why.up, .state.up')";
    browser.until(&format!("{is_green} && window.refresh"));
    browser.eval("window.realFetch = fetch; null");
    for failure in [
        "Promise.reject(new TypeError())",
        "new Response('Bad Gateway', { status: 502 })",
        "new Response('<main>Sign in</main>')",
    ] {
        browser.eval(&format!("fetch = async () => {failure}; refresh()"));
        browser.until(&format!("!{is_green}"));
        browser.eval("fetch = realFetch; refresh()");
        browser.until(is_green);
    }
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn nothing_scrolls_sideways_on_a_narrow_screen() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(300);
    uptime::record_history(&handle, 100);
    fake::label(
        &handle,
        "shop-eu-0000",
        "status_page",
        &"Long name ".repeat(19),
    );
    let address = serve(handle);
    browser.set_screen(360, 800, "light");
    for path in [
        "/",
        "/?q=none-like-this",
        "/nodes",
        "/targets/login-eu-0001",
        "/targets/shop-eu-0000?over=90d",
        "/targets/nobody",
        "/status",
        "/sign-in",
    ] {
        browser.open(&format!("http://{address}{path}"));
        let wide = browser.eval("document.documentElement.scrollWidth");
        assert!(
            wide.as_u64().is_some_and(|wide| wide <= 360),
            "{path}: {wide}"
        );
    }
}

#[test]
fn the_names_of_targets_have_room_on_a_tablet() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(30);
    uptime::record_history(&handle, 100);
    user::configure(&handle, |_| {});
    browser.open(&format!("http://{}/sign-in", serve(handle)));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    for width in (640..=1200).step_by(20) {
        browser.set_screen(width + 1, 900, "light");
        let name =
            browser.eval("document.querySelector('tr.down a').closest('td, th').offsetWidth");
        assert!(name.as_u64() >= Some(100), "{name} px of {width}");
        let is_contained = "document.documentElement.scrollWidth <= innerWidth";
        assert_eq!(browser.eval(is_contained), true, "{width}");
    }
}

/// fzaninotto/uptime #62, phpservermon #1163, upstat #38: times of the server, or shifted twice.
#[test]
fn months_are_shown_in_the_readers_own_time() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(12);
    uptime::record_history(&handle, 1_500);
    fake::label(&handle, "shop-eu-0000", "status_page", "Web shop");
    let address = serve(handle);
    browser.set_screen(1400, 900, "light");
    let moment = "document.querySelector('#facts time')";
    let mut times = Vec::new();
    for zone in ["Asia/Kathmandu", "America/St_Johns"] {
        let zone = serde_json::json!({ "timezoneId": zone });
        browser.call("Emulation.setTimezoneOverride", zone);
        browser.open(&format!("http://{address}/targets/shop-eu-0000?over=24h"));
        browser.until("document.querySelector('#pulse').dataset.state === 'live'");
        let own = format!(
            "{moment}.textContent.includes(new Date({moment}.dateTime).toTimeString().slice(0, 8))"
        );
        browser.until(&own);
        // Fragments contain UTC, which the script converts before they are shown.
        browser.eval("refresh()");
        browser.until(&own);
        times.push(browser.eval(&format!("{moment}.textContent")));
    }
    assert_ne!(times[0], times[1]);
    browser.open(&format!("http://{address}/"));
    let uptimes = "[...document.querySelectorAll('td.beats span')]";
    browser.until(&format!("{uptimes}.length === 12"));
    // Only the first target has an outage in the ledger.
    browser.until(&format!(
        "{uptimes}.filter(it => !it.textContent.startsWith('100')).length === 1"
    ));
    browser.open(&format!("http://{address}/status"));
    browser.until("document.querySelectorAll('.services li').length === 1");
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn a_refresh_keeps_the_input_of_a_silence() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(12);
    user::configure(&handle, |_| {});
    let address = serve(Arc::clone(&handle));
    browser.set_screen(1400, 900, "light");
    browser.open(&format!("http://{address}/targets/shop-eu-0000"));
    browser.follow(".actions a");
    browser.fill("#token", "otto-token");
    browser.follow("#use-token");
    browser.until("document.querySelector('#pulse').dataset.state === 'live'");

    browser.click("#quiet > summary");
    browser.click("#silence summary");
    browser.fill("#comment", "new ");
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    browser.until("document.querySelector('#acknowledge')");
    browser.type_text("disk");
    browser.follow("#silence button");
    browser.until_text(".notes", "Silenced by otto until ");
    browser.until_text(".notes", ": new disk");
    browser.follow(".notes button");
    browser.follow("#acknowledge");
    assert_eq!(
        browser.eval(
            "[...document.querySelectorAll('.notes li > span')].map(it => it.innerText).join()"
        ),
        "Acknowledged by otto"
    );
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[test]
fn the_first_outage_is_visible_on_a_phone_without_scrolling() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(30);
    user::configure(&handle, |_| {});
    for row in handle.view_owned().rows(None) {
        let group = format!("group {}", row.slot.0);
        fake::redefine(&handle, row.name(), |it| it.group = Some(group.into()));
    }
    browser.set_screen(390, 660, "light");
    browser.open(&format!("http://{}/sign-in", serve(handle)));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.screenshot(&artifacts().join("page-phone.png"));
    let bottom = browser
        .eval("document.querySelector('#open-now li').getBoundingClientRect().bottom + scrollY");
    assert!(
        bottom
            .as_f64()
            .is_some_and(|it| (1.0..=660.0).contains(&it)),
        "{bottom}"
    );
    assert_eq!(browser.eval("document.documentElement.scrollWidth"), 390);
}

/// Saves screenshots of all pages to the artifacts directory for manual review.
#[test]
#[ignore = "takes pictures for people; asserts nothing"]
fn screenshots_of_every_page() {
    let Some(mut browser) = browser() else { return };
    let sizes = [(0, "none"), (10, "10"), (250, "250"), (5_000, "5000")];
    let screens = [
        (1400, 900, "light"),
        (1400, 900, "dark"),
        (390, 844, "light"),
        (390, 844, "dark"),
    ];
    for (count, size) in sizes {
        let handle = fake::populated(count);
        uptime::record_history(&handle, 100);
        if count == 10 {
            uptime::record_a_year(&handle);
            for (name, shown) in [("shop-eu-0000", "Web shop"), ("login-eu-0001", "Login")] {
                fake::label(&handle, name, "status_page", shown);
            }
        }
        let address = serve(handle);
        let paths = [
            ("/status", "public"),
            ("/targets/shop-eu-0000?over=7d", "week"),
            ("/", "all"),
            ("/?q=zzz", "nothing"),
            ("/targets/login-eu-0001", "down"),
            ("/targets/shop-eu-0000", "up"),
            ("/targets/mail-eu-0004", "unknown"),
            ("/targets/nobody", "404"),
        ];
        for (path, what) in paths {
            if count != 10 && what != "all" {
                continue;
            }
            for (width, height, scheme) in screens {
                browser.set_screen(width, height, scheme);
                browser.open(&format!("http://{address}{path}"));
                if !matches!(what, "404" | "public") {
                    browser.until("document.querySelector('#pulse').dataset.state === 'live'");
                }
                browser
                    .screenshot(&artifacts().join(format!("{size}-{what}-{width}-{scheme}.png")));
            }
        }
    }
}
