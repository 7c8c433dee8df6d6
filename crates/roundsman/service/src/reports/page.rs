//! The report of a status page: its services under their public names, and its notices. It has nothing that the
//! page hides, such as targets, nodes and the causes of outages.

use std::collections::BTreeMap;

use agent::handle::NodeHandle;
use api::{Report, ReportNotice, ReportPage};
use config::status_page::StatusPage;
use health::text::thousands;
use history::ledger::{Course, Profile, Span};

use super::ROWS_MAX;
use super::draft::Draft;
use super::past::Past;
use super::request::Request;
use crate::error::Error;
use crate::published::names::Names;
use crate::published::notices::{Shown, of_page};

pub(super) fn compute(
    handle: &NodeHandle,
    request: &Request,
    page: &StatusPage,
) -> Result<Report, Error> {
    let view = handle.view_owned();
    let now = handle.clock().wall();

    let names = Names::read(handle, &view, page);
    let services = names.members(request.range);
    if services.len() > ROWS_MAX {
        return Err(Error::malformed(format!(
            "a report has at most {} rows, and this page has more services",
            thousands(ROWS_MAX)
        )));
    }

    let targets = Vec::from_iter(services.values().flat_map(BTreeMap::keys).cloned());
    let past = Past::read_blocking(handle, &view, &targets, request.range);
    let no_causes = BTreeMap::new();
    let mut draft = Draft::new(request, &no_causes, now);
    for (name, targets) in &services {
        let counted = Course::of_service(name, &past.members(targets));
        let measured = targets
            .iter()
            .map(|(target, times)| (past.measured(target), times));
        let measured = Course::of_service(name, &Vec::from_iter(measured));
        let excluded = targets.iter().flat_map(|(target, times)| {
            past.exclusions
                .of_target(target)
                .iter()
                .filter(|it| times.overlap(it.span()) > 0)
        });
        if !draft.add(&counted, &measured, &Vec::from_iter(excluded.cloned())) {
            draft.add_unborn(&Profile::named(name.clone()));
        }
    }

    let items = handle.items();
    let mut notices = of_page(&view.notices, page, &items, &names);
    notices.retain(|it| {
        let from = it.notice.started().0;
        let until = it.notice.ended().unwrap_or(now).0.max(from + 1);
        !Span { from, until }.within(request.range).is_empty()
    });
    notices.sort_by_key(|it| it.notice.started());

    Ok(Report {
        page: Some(ReportPage {
            name: page.id().to_owned(),
            title: page.title.to_string(),
            notices: notices.iter().map(|it| describe(it, request)).collect(),
        }),
        silent: Vec::new(),
        ..draft.finish(&past.status, &past.silent)
    })
}

fn describe(shown: &Shown<'_>, request: &Request) -> ReportNotice {
    let notice = shown.notice;
    ReportNotice {
        title: notice.title().to_owned(),
        impact: notice.worst_impact().name().into(),
        services: shown.services.iter().map(ToString::to_string).collect(),
        started_at: request.time(notice.started()),
        ended_at: notice.ended().map(|at| request.time(at)),
        text: notice.latest().text.to_string(),
    }
}
