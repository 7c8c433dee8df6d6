//! The operations on incident notices.

use crate::openapi::Operation;
use crate::{Notice, NoticeCorrection, NoticeDraft, Notices};

const NO_UPDATE: &str = "No notice or no update has this ID.";
const REOPENS: &str = "The notice would reopen beyond the limit on open notices.";

impl Operation {
    fn of_notice(self) -> Self {
        self.named("The ID of the notice.", "No notice has this ID.")
    }

    fn draft(self) -> Self {
        self.body::<NoticeDraft>()
            .json::<Notice>(
                201,
                "The notice, which is stored on this node and one other.",
            )
            .error(404, "No notice has this ID.")
            .error(409, "The limit on open notices or on updates is reached.")
            .error(422, "A field is invalid.")
    }
}

pub fn list_notices() -> Operation {
    Operation::read("listNotices", "List incident notices, open ones first")
        .json::<Notices>(200, "All notices.")
}

pub fn post_notice() -> Operation {
    Operation::write("postNotice", "Publish an incident notice").draft()
}

pub fn get_notice() -> Operation {
    Operation::read("getNotice", "Get an incident notice")
        .of_notice()
        .json::<Notice>(200, "The notice.")
}

pub fn delete_notice() -> Operation {
    Operation::write(
        "deleteNotice",
        "Delete an incident notice with all its updates",
    )
    .of_notice()
    .empty(204, "The notice is deleted.")
}

pub fn update_notice() -> Operation {
    Operation::write("updateNotice", "Add an update to an incident notice")
        .of_notice()
        .draft()
}

pub fn correct_notice_update() -> Operation {
    Operation::write("correctNoticeUpdate", "Correct an update of a notice")
        .of_notice()
        .body::<NoticeCorrection>()
        .json::<Notice>(200, "The corrected notice.")
        .error(404, NO_UPDATE)
        .error(409, REOPENS)
        .error(422, "A field is invalid.")
}

pub fn remove_notice_update() -> Operation {
    Operation::write("removeNoticeUpdate", "Remove an update of a notice")
        .of_notice()
        .query("update", "The ID of the update.")
        .required()
        .empty(204, "The update is removed.")
        .error(404, NO_UPDATE)
        .error(409, REOPENS)
        .error(422, "The first update is removed only with its notice.")
}
