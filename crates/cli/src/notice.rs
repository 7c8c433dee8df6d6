//! `notice`: post, update, list and delete the incident notices of the public page.

use api::{Notice, NoticeDraft, Notices};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use health::notice::Progress;

use crate::client::{Client, segment};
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
    /// Text to publish; URLs become links
    #[arg(long)]
    text: String,

    /// State of the incident [default: the current state, or investigating]
    #[arg(long, value_parser = PossibleValuesParser::new(Progress::ALL.map(Progress::name)))]
    state: Option<String>,

    /// Public name of an affected service (can be repeated) [default: unchanged]
    #[arg(long, value_name = "NAME")]
    service: Vec<String>,
}

pub(crate) fn notice(node: &Client, command: &NoticeCommand) -> Result<(), Failure> {
    let post = |path: &str, title: Option<&String>, update: &Content, pages: &[String]| {
        let body = NoticeDraft {
            title: title.cloned(),
            text: update.text.clone(),
            state: update.state.as_ref().map(Into::into),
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
        NoticeCommand::List { json } => list(node, *json)?,
        NoticeCommand::Delete { id } => {
            node.delete(&format!("/v1/notices/{}", segment(id)))?;
            out::print_line(format!("deleted notice {}", plain(id)));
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
