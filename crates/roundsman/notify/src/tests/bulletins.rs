//! The messages of status pages, as each kind of sink presents them.

use base::Wall;
use serde_json::Value;

use crate::message::content::Layout;
use crate::sinks::KINDS;
use crate::{Bulletin, carries_bulletins};

#[test]
fn a_long_text_fits_each_service_keeps_its_link_and_mentions_nobody() {
    let bulletin = Bulletin {
        id: 1,
        title: "Acme\r\nBcc: x".to_owned(),
        text: "<!channel> é ".repeat(1_200),
        url: "https://status.example.org/".to_owned(),
        is_resolved: false,
    };
    // A webhook has a template instead of a format.
    let carriers = KINDS.iter().filter(|it| carries_bulletins(it.name));
    for kind in carriers.filter(|it| it.name != "webhook") {
        let format = kind.format.unwrap();
        let content = bulletin.content(format);
        assert!((format.fits)(&content), "{}", kind.name);
        assert!(content.body.contains('é') && !content.title.contains('\n'));
        assert!(format.layout != Layout::Chat || content.body.ends_with(&bulletin.url));
        assert!(kind.name != "slack" || !content.body.contains("<!"));
    }
    for kind in ["pagerduty", "alertmanager", "alive", "exec"] {
        assert!(!carries_bulletins(kind), "{kind}");
    }
}

#[test]
fn a_webhook_has_the_same_variables_as_for_an_alert() {
    let names = |it: Value| Vec::from_iter(it.as_object().unwrap().keys().cloned());
    let alert = crate::test_message("s", Wall(0));
    let origin = crate::message::samples::origin();
    let of_alert = crate::message::variables::context(&alert, &origin, &jiff::tz::TimeZone::UTC);
    let own = Bulletin::test(Wall(0)).context(Wall(0));
    assert_eq!(names(own), names(of_alert));
}
