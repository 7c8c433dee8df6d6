//! `notice`: post, update, correct, list and delete the incident notices of the public page.

use api::{Notice, NoticeCorrection, NoticeDraft, Notices};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use health::notice::{Impact, Progress};

use crate::client::{Client, query, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

#[derive(Debug, Subcommand)]
pub(crate) enum NoticeCommand {
    /// Publish a new notice and print its ID
    Post {
        /// Title of the notice
        title: String,
        /// Status page that shows the notice (can be repeated) [default: default, the page at /status]
        #[arg(long, value_name = "NAME")]
        page: Vec<String>,
        #[command(flatten)]
        update: Content,
    },
    /// Add an update to a notice; `--state resolved` resolves it
    Update {
        /// ID of the notice, as shown by `roundsman notices`
        id: String,
        /// New title of the notice
        #[arg(long)]
        title: Option<String>,
        #[command(flatten)]
        update: Content,
    },
    /// Print the updates of a notice with their IDs
    Show {
        /// ID of the notice, as shown by `roundsman notices`
        id: String,
    },
    /// Correct a published update without notifying subscribers
    Correct {
        /// ID of the notice, as shown by `roundsman notices`
        id: String,
        /// ID of the update, as shown by `roundsman notice show`; the first is 0
        update: String,
        #[command(flatten)]
        values: Corrected,
    },
    /// Remove one update of a notice
    Remove {
        /// ID of the notice, as shown by `roundsman notices`
        id: String,
        /// ID of the update, as shown by `roundsman notice show`
        update: String,
    },
    /// The same as `roundsman notices`
    #[command(hide = true)]
    List {
        /// Print JSON, including all updates
        #[arg(long)]
        json: bool,
    },
    /// Delete a notice with all its updates
    Delete {
        /// ID of the notice, as shown by `roundsman notices`
        id: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Content {
    /// Text to publish, in Markdown; URLs become links
    #[arg(long, allow_hyphen_values = true)]
    text: String,

    /// State of the incident [default: the current state, or investigating]
    #[arg(long, value_parser = PossibleValuesParser::new(Progress::ALL.map(Progress::name)))]
    state: Option<String>,

    /// How badly the services are affected [default: unchanged, or none]
    #[arg(long, value_parser = PossibleValuesParser::new(Impact::ALL.map(Impact::name)))]
    impact: Option<String>,

    /// When the incident began, such as 2026-11-30T14:05:00+01:00 [default: unchanged, or now]
    #[arg(long, value_name = "TIME")]
    started: Option<String>,

    /// When the incident ended, if it is resolved [default: when it was resolved]
    #[arg(long, value_name = "TIME")]
    ended: Option<String>,

    /// Public name of an affected service (can be repeated) [default: unchanged]
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct Corrected {
    /// Corrected text
    #[arg(long, allow_hyphen_values = true)]
    text: Option<String>,

    /// Corrected state
    #[arg(long, value_parser = PossibleValuesParser::new(Progress::ALL.map(Progress::name)))]
    state: Option<String>,

    /// Corrected title, if the update sets the title
    #[arg(long)]
    title: Option<String>,

    /// How badly the services are affected
    #[arg(long, value_parser = PossibleValuesParser::new(Impact::ALL.map(Impact::name)))]
    impact: Option<String>,

    /// When the incident began, such as 2026-11-30T14:05:00+01:00
    #[arg(long, value_name = "TIME")]
    started: Option<String>,

    /// When the incident ended, if it is resolved
    #[arg(long, value_name = "TIME")]
    ended: Option<String>,

    /// Public name of an affected service, if the update sets them (can be repeated)
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
}

pub(crate) fn notice(node: &Client, command: &NoticeCommand) -> Result<(), Failure> {
    let post = |path: &str, title: Option<&String>, update: &Content, pages: &[String]| {
        let body = NoticeDraft {
            title: title.cloned(),
            text: update.text.clone(),
            state: update.state.as_ref().map(Into::into),
            impact: update.impact.as_ref().map(Into::into),
            started_at: update.started.as_ref().map(Into::into),
            ended_at: update.ended.as_ref().map(Into::into),
            services: (!update.service.is_empty()).then(|| update.service.clone()),
            pages: (!pages.is_empty()).then(|| pages.to_vec()),
        };
        node.post_json::<Notice>(path, &body)
    };

    match command {
        NoticeCommand::Post {
            title,
            page,
            update,
        } => {
            out::print_line(plain(&post("/v1/notices", Some(title), update, page)?.id));
        }
        NoticeCommand::Update { id, title, update } => {
            let path = format!("/v1/notices/{}/updates", segment(id));
            let state = plain(&post(&path, title.as_ref(), update, &[])?.state);
            out::print_line(format!("updated notice {} ({state})", plain(id)));
        }
        NoticeCommand::Show { id } => show(node, id)?,
        NoticeCommand::Correct { id, update, values } => {
            let body = NoticeCorrection {
                update: update.clone(),
                text: values.text.clone(),
                state: values.state.as_ref().map(Into::into),
                impact: values.impact.as_ref().map(Into::into),
                started_at: values.started.as_ref().map(Into::into),
                ended_at: values.ended.as_ref().map(Into::into),
                title: values.title.clone(),
                services: (!values.service.is_empty()).then(|| values.service.clone()),
            };
            let path = format!("/v1/notices/{}/corrections", segment(id));
            node.post_json::<Notice>(&path, &body)?;
            out::print_line(plain(&format!("corrected update {update} of notice {id}")));
        }
        NoticeCommand::Remove { id, update } => {
            let query = query(&[("update", update.as_str())]);
            node.delete(&format!("/v1/notices/{}/updates{query}", segment(id)))?;
            out::print_line(plain(&format!("removed update {update} of notice {id}")));
        }
        NoticeCommand::List { json } => list(node, *json)?,
        NoticeCommand::Delete { id } => {
            node.delete(&format!("/v1/notices/{}", segment(id)))?;
            out::print_line(format!("deleted notice {}", plain(id)));
        }
    }
    Ok(())
}

fn show(node: &Client, id: &str) -> Result<(), Failure> {
    let notice: Notice = node.get(&format!("/v1/notices/{}", segment(id)))?;
    out::print_line(plain(&notice.title));
    for it in &notice.updates {
        let fields: [&str; 3] = [&it.id, &it.state, &it.at];
        out::print_line(plain(&fields.join("  ")));
        for line in it.text.lines() {
            out::print_line(format!("    {}", plain(line)));
        }
    }
    Ok(())
}

pub(crate) fn list(node: &Client, json: bool) -> Result<(), Failure> {
    if json {
        return node.print("/v1/notices");
    }
    for it in node.get::<Notices>("/v1/notices")?.items {
        let fields: [&str; 4] = [&it.id, &it.state, &it.updated_at, &it.title];
        out::print_line(plain(&fields.join("  ")));
    }
    Ok(())
}
