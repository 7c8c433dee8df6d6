//! The query string of the overview page.

use service::Parameters;
use service::targets::filter::Filter;
use url::form_urlencoded::Serializer;

use crate::problem::Problem;

/// Parameters of the page besides the filter's.
const OWN: [&str; 5] = ["sort", "page", "fragment", "wall", "done"];

/// A column by which the list can be sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Column {
    /// Worst first.
    #[default]
    State,
    Name,
    /// The latest change of state first.
    Since,
    Latency,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Order {
    pub(super) column: Column,
    pub(super) is_reversed: bool,
}

impl Order {
    const COLUMNS: [Column; 4] = [Column::State, Column::Name, Column::Since, Column::Latency];

    fn parse(text: &str) -> Option<Self> {
        let is_reversed = text.starts_with('-');
        let orders = Self::COLUMNS.map(|column| Self {
            column,
            is_reversed,
        });
        orders.into_iter().find(|order| order.text() == text)
    }

    /// The value of the parameter `sort`.
    pub(super) fn text(self) -> String {
        let name = match self.column {
            Column::State => "state",
            Column::Name => "name",
            Column::Since => "since",
            Column::Latency => "latency",
        };
        format!("{}{name}", if self.is_reversed { "-" } else { "" })
    }
}

#[derive(Debug)]
pub(super) struct ListOptions {
    pub(super) filter: Filter,
    pub(super) order: Order,
    pub(super) query: Parameters,
    /// From 1.
    pub(super) page: usize,
    pub(super) is_fragment: bool,
}

impl ListOptions {
    pub(super) fn read(query: Parameters) -> Result<Self, Problem> {
        let known: Vec<&str> = Filter::ONCE.into_iter().chain(OWN).collect();
        query.allow(&known, &Filter::REPEATED)?;
        let parse = |text: &str| text.parse().ok().filter(|n| (1..=1_000_000).contains(n));
        let columns = "state, name, since or latency, with '-' in front to reverse the order";
        Ok(Self {
            filter: Filter::read(&query)?,
            order: query
                .parse("sort", columns, Order::parse)?
                .unwrap_or_default(),
            page: query
                .parse("page", "a positive number", parse)?
                .unwrap_or(1),
            is_fragment: query.get("fragment").is_some(),
            query,
        })
    }

    /// The query string of the first page, in which each of `changes` is set, or removed if it is `None`.
    pub(super) fn query_with(&self, changes: &[(&str, Option<&str>)]) -> String {
        let mut out = Serializer::new(String::new());
        let kept = Filter::ONCE.into_iter().chain(Filter::REPEATED);
        for name in kept.chain(["sort"]) {
            if changes.iter().all(|(key, _)| *key != name) {
                out.extend_pairs(self.query.all(name).map(|text| (name, text)));
            }
        }
        out.extend_pairs(
            changes
                .iter()
                .filter_map(|(key, value)| Some((*key, (*value)?))),
        );
        out.finish()
    }

    pub(super) fn address(&self, changes: &[(&str, Option<&str>)]) -> String {
        match self.query_with(changes) {
            text if text.is_empty() => "/".to_owned(),
            text => format!("/?{text}"),
        }
    }

    /// The value of the parameter `key`, or an empty string.
    pub(super) fn given<'a>(&'a self, key: &'a str) -> &'a str {
        self.query.get(key).unwrap_or_default()
    }
}
