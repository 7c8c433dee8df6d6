//! Keeps a sink's targets when its form switches it to "Only where ticked".

use maud::Markup;
use service::edits::Editor;
use service::edits::filters::{TICKS_MAX, Ticks};
use service::effects::Review;
use service::format::some_names;

use crate::problem::Problem;
use crate::ui::Form;
use crate::ui::common::review;

/// Ticks the targets that the filter of the sink `name` selects. If some cannot be ticked, and the user has not
/// seen them yet, changes nothing and returns their list.
pub(super) async fn keep_targets(
    editor: &Editor,
    name: &str,
    form: &Form,
) -> Result<Option<Markup>, Problem> {
    let ticks = Ticks::of(editor.handle(), name).await;

    let read_only = format!(
        "they come from a config file or from discovery, so add '{name}' to their 'notify' there"
    );
    let too_many =
        format!("at most {TICKS_MAX} targets are ticked at once, so tick them with Change first");
    let reasons = [(&ticks.read_only, read_only), (&ticks.too_many, too_many)];

    let lost = reasons.iter().filter(|(titles, _)| !titles.is_empty());
    let warnings = lost.map(|(titles, why)| {
        let names = some_names(titles);
        format!(
            "the notification '{name}' no longer receives the alerts of these targets, which cannot be \
             ticked here: {names}; {why}"
        )
    });
    let review = Review {
        warnings: warnings.collect(),
        offers: Vec::new(),
    };
    if let Err(question) = review::confirm(form, review) {
        return Ok(Some(question));
    }

    editor.tick(ticks).await?;
    Ok(None)
}
