//! Shows what saving a form would detach or attach, and asks for a confirmation.

use maud::{Html, html};
use service::edits::effects::{Offer, Review};

use super::form::Form;
use super::format::sentence;

/// Identifies the review that the user has seen. Another edit may have changed its result since.
const REVIEWED: &str = "reviewed";
/// Precedes the index of an offer in the name of its checkbox.
const UPDATE: &str = "update:";

/// Returns the offers that the user has accepted, or else the review to show, if the user has not seen it.
pub(crate) fn confirm(form: &Form, review: Review) -> Result<Vec<Offer>, Html> {
    let offers = Vec::from_iter(review.offers.iter().map(Offer::sentence));
    let text = [review.warnings.join("\n"), offers.join("\n")].join("\n");
    let digest = format!("{:x}", base::hash64(text.as_bytes()));
    if !review.warnings.is_empty() && form.get(REVIEWED) != digest {
        return Err(show(&review, &digest));
    }

    let offers = review.offers.into_iter().enumerate();
    let accepted = offers.filter(|(index, _)| form.has(&format!("{UPDATE}{index}")));
    Ok(accepted.map(|(_, offer)| offer).collect())
}

fn show(review: &Review, digest: &str) -> Html {
    html! {
        div.why.unknown.conflict #review role="alert" {
            p { b { "Nothing has been saved yet." } " After this change:" }
            ul { @for warning in &review.warnings { li { (sentence(warning)) } } }
            // No box is ticked, because the edit may be meant to end a silence or to take a target off a page.
            @for (index, offer) in review.offers.iter().enumerate() {
                div.field.check {
                    label {
                        input type="checkbox" name={ (UPDATE) (index) };
                        (sentence(&offer.sentence()))
                    }
                }
            }
            p { button.primary #confirm-review { "Confirm and save" } }
            input type="hidden" name=(REVIEWED) value=(digest);
        }
    }
}
