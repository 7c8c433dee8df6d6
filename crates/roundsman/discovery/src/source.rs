//! The interface of a discovery source, and the list of sources.
//!
//! To add a source, implement [`SourceKind`] in one file and add it to `sources!` below.

mod dns;
pub(crate) mod docker;
mod file;
mod http;
pub(crate) mod kubernetes;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Time};
use config_reader::{Decoder, Fields, Kind, Node, one_of};

use crate::parts::ListedTarget;

pub use docker::Machine;
pub use file::matching as matching_files;

/// A kind of discovery source, implemented by the type that holds its settings.
pub(crate) trait SourceKind: Sized {
    /// The key in a `discover` item.
    const KEY: &str;
    /// The default of the `refresh` key, which every source has.
    const REFRESH: Duration;
    /// Whether [`Self::fetch`] detects changes cheaply and should run on every poll.
    const IS_WATCHED: bool = false;

    /// The data kept between fetches.
    type State: Default;

    /// Reads the keys under [`Self::KEY`]. Take every key before returning, even after an error,
    /// because the caller reports the remaining ones as unknown.
    fn parse(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Self>;

    /// Whether an entry of the list can have this label.
    fn may_set(&self, _label: &str) -> bool {
        true
    }

    async fn fetch(&self, state: &mut Self::State, poll: Poll) -> Update;
}

/// Generates `Source`, `Running` and `KINDS` from a list of `Variant(Type)`.
macro_rules! sources {
    ($($variant:ident($kind:ty),)*) => {
        /// The settings of a source of any kind.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub(crate) enum Source {
            $($variant(Box<$kind>),)*
        }

        /// A source's settings and state.
        enum Running {
            $($variant(Box<($kind, <$kind as SourceKind>::State)>),)*
        }

        static KINDS: &[Entry] = &[$(Entry {
            key: <$kind>::KEY,
            refresh: <$kind>::REFRESH,
            parse: |decoder, fields| Some(Source::$variant(<$kind>::parse(decoder, fields)?.into())),
        },)*];

        impl Source {
            /// See [`SourceKind::may_set`].
            pub(crate) fn may_set(&self, label: &str) -> bool {
                match self { $(Self::$variant(it) => it.may_set(label),)* }
            }
        }

        impl Running {
            fn new(source: &Source) -> Self {
                match source {
                    $(Source::$variant(it) => {
                        Self::$variant(Box::new((<$kind>::clone(it), Default::default())))
                    })*
                }
            }

            const fn is_watched(&self) -> bool {
                match self { $(Self::$variant(_) => <$kind>::IS_WATCHED,)* }
            }

            async fn fetch(&mut self, poll: Poll) -> Update {
                match self { $(Self::$variant(it) => it.0.fetch(&mut it.1, poll).await,)* }
            }
        }
    };
}

sources! {
    File(file::FileSd),
    Http(http::HttpSd),
    Dns(dns::DnsSd),
    Kubernetes(kubernetes::KubernetesSd),
    Docker(docker::DockerSd),
}

/// The static parts of a [`SourceKind`].
struct Entry {
    key: &'static str,
    refresh: Duration,
    parse: fn(&mut Decoder<'_>, &mut Fields<'_>) -> Option<Source>,
}

/// Reads the source of a `discover` item and its refresh interval.
pub(crate) fn parse(
    decoder: &mut Decoder<'_>,
    item: &mut Fields<'_>,
) -> Option<(Source, Duration)> {
    let given = KINDS.iter().filter_map(|it| Some((it, item.take(it.key)?)));
    let mut given: Vec<(&Entry, Node<'_>)> = given.collect();
    if let [(first, _), (second, _), ..] = given[..] {
        let first = first.key;
        let second = second.key;
        let message = format!("'{first}' and '{second}' are mutually exclusive; use two items");
        return decoder.fail(item.at, message);
    }

    let Some((kind, mut node)) = given.pop() else {
        let keys: Vec<String> = KINDS.iter().map(|it| format!("'{}'", it.key)).collect();
        let keys = one_of(&keys.iter().map(String::as_str).collect::<Vec<_>>());
        return decoder.fail(
            item.at,
            format!("a 'discover' item requires a source: {keys}"),
        );
    };

    // A source without required keys may be written without a value.
    if config_reader::is_empty(&node) && kind.key == docker::DockerSd::KEY {
        node.kind = Kind::Map(Vec::new());
    }
    let mut fields = decoder.fields(format!("'{}'", kind.key), node)?;
    let source = (kind.parse)(decoder, &mut fields);
    let refresh = fields.read(decoder, "refresh", Decoder::duration);
    fields.finish(decoder, &[]);
    Some((source?, refresh.unwrap_or(kind.refresh)))
}

/// How soon a first failure is retried, so that a single one does not last until the next refresh.
const FIRST_RETRY: Duration = Duration::from_secs(3);
/// The same for further ones. A failure must end before the warning about a returned uplink is due.
const RETRY: Duration = Duration::from_secs(8);

/// Fetches the list of one source whenever it is due.
pub struct Fetcher {
    source: Running,
    refresh: Duration,
    due: Time,
    error: Option<String>,
}

impl Fetcher {
    pub(crate) fn new(source: &Source, refresh: Duration) -> Self {
        Self {
            source: Running::new(source),
            refresh,
            due: Time::ZERO,
            error: None,
        }
    }

    /// Fetches the list if it is due, and otherwise repeats the last error. With `is_forced`, a
    /// source that watches for changes also rereads data that seems unchanged.
    pub async fn poll(&mut self, now: Time, is_forced: bool) -> Update {
        if now < self.due && !self.source.is_watched() {
            return Update {
                listing: None,
                error: self.error.clone(),
            };
        }
        let refresh = self.refresh;
        self.due = now + refresh;
        let update = self.source.fetch(Poll { refresh, is_forced }).await;
        if update.error.is_some() {
            self.due = now + refresh.min(self.error.as_ref().map_or(FIRST_RETRY, |_| RETRY));
        }
        self.error.clone_from(&update.error);
        update
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Poll {
    refresh: Duration,
    /// See [`Fetcher::poll`].
    is_forced: bool,
}

#[derive(Debug)]
pub struct Update {
    /// The new list, or `None` if the previous one still applies.
    pub listing: Option<Listing>,
    /// Why the list, or part of it, cannot be read.
    pub error: Option<String>,
}

impl Update {
    const fn failed(error: String) -> Self {
        Self {
            listing: None,
            error: Some(error),
        }
    }
}

/// The current targets of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The targets that could be read.
    pub found: BTreeSet<ListedTarget>,
    /// Whether part of the list is unknown, in which case no target may be removed.
    pub is_partial: bool,
    /// Kubernetes objects whose annotations specify their targets.
    pub(crate) annotated: Vec<Arc<kubernetes::Object>>,
    pub(crate) containers: Vec<docker::Container>,
}

impl Listing {
    /// The number of listed targets, annotated objects and containers.
    pub fn entries(&self) -> usize {
        self.found.len() + self.annotated.len() + self.containers.len()
    }
}

#[cfg(test)]
mod tests {
    use config_reader::yaml::Reader;

    use super::*;

    fn fetcher(yaml: &str) -> Result<Fetcher, Vec<String>> {
        let mut decoder = Decoder::new(&|_| Some("a.example".to_owned()));
        let mut reader = Reader::open(yaml).unwrap().unwrap();
        let node = reader.node(&mut decoder.errors).unwrap();
        let mut item = decoder.fields("an item", node).unwrap();
        let source = parse(&mut decoder, &mut item).filter(|_| decoder.errors.count() == 0);
        let errors = decoder.errors.into_sorted("").into_iter();
        let fetcher = source.map(|(source, refresh)| Fetcher::new(&source, refresh));
        fetcher.ok_or_else(|| errors.map(|error| error.message.to_string()).collect())
    }

    #[test]
    fn every_source_accepts_refresh_and_reports_missing_and_unknown_keys() {
        for Entry { key, .. } in KINDS {
            let errors = fetcher(&format!("{key}: {{ refresh: 1s, colour: red }}"))
                .err()
                .unwrap();
            let (unknown, missing) = errors.split_last().unwrap();
            assert_eq!(
                missing.len(),
                usize::from(*key != "docker_sd"),
                "{errors:?}"
            );
            let is_missing =
                |it: &String| it.starts_with(&format!("'{key}' is missing the required key"));
            assert!(missing.iter().all(is_missing), "{errors:?}");
            assert!(unknown.starts_with(&format!("unknown key 'colour' in '{key}'")));
        }
        let errors = fetcher("{ file_sd: {}, dns_sd: {} }").err().unwrap();
        assert!(errors[0].contains("mutually exclusive"), "{errors:?}");
    }

    #[tokio::test]
    async fn only_watched_sources_and_failures_are_fetched_before_they_are_due() {
        // Both fail without a request: the file is missing and the variable is not set.
        for (yaml, due) in [
            ("file_sd: { files: /no/such.json, refresh: 10s }", 13),
            ("dns_sd: { names: '${NO_SUCH_VARIABLE}', refresh: 10s }", 11),
        ] {
            let mut fetcher = fetcher(yaml).unwrap();
            let at = |seconds| Time::ZERO + Duration::from_secs(seconds);
            for now in [at(0), at(3), at(5)] {
                let update = fetcher.poll(now, false).await;
                assert!(update.listing.is_none() && update.error.is_some(), "{yaml}");
            }
            assert_eq!(fetcher.due, at(due), "{yaml}");
        }
    }
}
