//! The query string of the overview page.

use url::form_urlencoded::Serializer;

use crate::web::api::{Filter, Problem, Query};

/// Parameters of the page besides the filter's.
const OWN: [&str; 3] = ["page", "fragment", "wall"];

#[derive(Debug)]
pub(super) struct ListOptions {
    pub(super) filter: Filter,
    pub(super) query: Query,
    /// From 1.
    pub(super) page: usize,
    pub(super) is_fragment: bool,
}

impl ListOptions {
    pub(super) fn read(query: Query) -> Result<Self, Problem> {
        let known: Vec<&str> = Filter::ONCE.into_iter().chain(OWN).collect();
        query.allow(&known, &Filter::REPEATED)?;
        let filter = Filter::read(&query)?;
        let parse = |text: &str| text.parse().ok().filter(|n| (1..=1_000_000).contains(n));
        let page = query
            .parse("page", "a positive number", parse)?
            .unwrap_or(1);
        let is_fragment = query.get("fragment").is_some();
        Ok(Self {
            filter,
            query,
            page,
            is_fragment,
        })
    }

    /// The URL of the first page with `key` set to `value`, or removed if it is `None`.
    pub(super) fn address(&self, key: &str, value: Option<&str>) -> String {
        let mut out = Serializer::new(String::new());
        let kept = Filter::ONCE.into_iter().chain(Filter::REPEATED);
        for name in kept.filter(|name| *name != key) {
            for text in self.query.all(name) {
                out.append_pair(name, text);
            }
        }
        if let Some(value) = value {
            out.append_pair(key, value);
        }
        let text = out.finish();
        if text.is_empty() {
            "/".to_owned()
        } else {
            format!("/?{text}")
        }
    }

    /// The value of the parameter `key`, or an empty string.
    pub(super) fn given<'a>(&'a self, key: &'a str) -> &'a str {
        self.query.get(key).unwrap_or_default()
    }
}
