//! Operations and watches as etcd requests, and the meaning of etcd's errors.

use etcd_client as etcd;
use etcd_client::{
    Client, CompareOp, EventType, GetOptions, KeyValue, ResponseHeader, Txn, TxnOp, TxnOpResponse,
    WatchOptions,
};
use tonic::Code;

use super::transport::CLOSED;
use crate::feed::Feed;
use crate::pool::Failure;
use crate::{Change, Compare, Entry, Error, Event, Op, Refusal, Reply, Revision};

pub(super) async fn execute(client: &Client, op: &Op) -> Result<Reply, etcd::Error> {
    let mut client = client.kv_client().max_decoding_message_size(usize::MAX);
    let (compares, changes) = match op {
        Op::Read { prefix } => {
            let got = client
                .get(&**prefix, Some(GetOptions::new().with_prefix()))
                .await?;
            let entries = got.kvs().iter().filter_map(entry).collect();
            let revision = revision_of(got.header());
            return Ok(Reply::Entries { revision, entries });
        }
        Op::Write { compares, changes } => (compares, changes),
    };

    let hold = compares.iter().map(|compare| match compare {
        Compare::Absent(key) => etcd::Compare::version(&**key, CompareOp::Equal, 0),
        Compare::Unchanged(key, revision) => {
            let revision = i64::try_from(revision.0).unwrap_or(i64::MAX);
            etcd::Compare::mod_revision(&**key, CompareOp::Equal, revision)
        }
    });
    let then = changes.iter().map(|change| match change {
        Change::Put(key, value) => TxnOp::put(&**key, value.to_vec(), None),
        Change::Delete(key) => TxnOp::delete(&**key, None),
    });
    let look = compares
        .iter()
        .map(|compare| TxnOp::get(&**compare.key(), None));
    let txn = Txn::new()
        .when(hold.collect::<Vec<_>>())
        .and_then(then.collect::<Vec<_>>())
        .or_else(look.collect::<Vec<_>>());

    let done = client.txn(txn).await?;
    let revision = revision_of(done.header());
    if done.succeeded() {
        return Ok(Reply::Written(revision));
    }

    let present = done
        .op_responses()
        .into_iter()
        .map(|response| match response {
            TxnOpResponse::Get(got) => got.kvs().first().and_then(entry),
            TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) | TxnOpResponse::Txn(_) => None,
        });
    Ok(Reply::Refused {
        revision,
        present: present.collect(),
    })
}

/// A key that does not exist but lies within `prefix`, beyond which a user may have no permissions.
pub(super) fn key_within(prefix: &str) -> String {
    format!("{prefix}\u{1}")
}

/// Forwards one stream of events. Returns `Ok` when events were lost.
pub(super) async fn follow(
    client: &Client,
    prefix: &str,
    after: &mut Revision,
    feed: &Feed,
) -> Result<(), etcd::Error> {
    // etcd would wait for a revision that it has not reached. This read also renews an expired token.
    let latest = client.kv_client().get(key_within(prefix), None).await?;
    if revision_of(latest.header()) < *after {
        return Ok(());
    }

    let start = i64::try_from(after.0).unwrap_or(i64::MAX).saturating_add(1);
    let options = WatchOptions::new()
        .with_prefix()
        .with_start_revision(start)
        .with_progress_notify();
    let mut client = client.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = client.watch(prefix, Some(options)).await?;

    while let Some(response) = stream.message().await? {
        if response.compact_revision() > 0 {
            return Ok(());
        }
        if response.canceled() {
            return Err(etcd::Error::WatchError(response.cancel_reason().to_owned()));
        }

        let events: Vec<Event> = response.events().iter().filter_map(change).collect();
        let last = events.last().map(Event::revision);
        if !feed.events(events).await {
            return Ok(());
        }
        *after = last.unwrap_or(*after);
    }
    Err(etcd::Error::WatchError("the stream ended".to_owned()))
}

/// `None` for a key that is not UTF-8, which this crate cannot have written.
fn entry(kv: &KeyValue) -> Option<Entry> {
    Some(Entry {
        key: kv.key_str().ok()?.into(),
        value: kv.value().into(),
        revision: revision(kv.mod_revision()),
    })
}

fn change(event: &etcd::Event) -> Option<Event> {
    let kv = event.kv()?;
    match event.event_type() {
        EventType::Put => entry(kv).map(Event::Put),
        EventType::Delete => Some(Event::Deleted {
            key: kv.key_str().ok()?.into(),
            revision: revision(kv.mod_revision()),
        }),
    }
}

fn revision(number: i64) -> Revision {
    Revision(u64::try_from(number).unwrap_or(0))
}

pub(super) fn revision_of(header: Option<&ResponseHeader>) -> Revision {
    revision(header.map_or(0, ResponseHeader::revision))
}

/// Whether the server responded with an error that contains `text`. etcd's clients identify errors by their text.
pub(super) fn is(error: &etcd::Error, text: &str) -> bool {
    matches!(error, etcd::Error::GRpcStatus(status) if status.message().contains(text))
}

/// gRPC's codes do not show whether a request was sent: `Unavailable` covers both. The default is unknown.
pub(super) fn classify(error: &etcd::Error) -> Failure {
    let etcd::Error::GRpcStatus(status) = error else {
        return Failure::Unknown(error.to_string());
    };
    let message = status.message().to_owned();
    let is_any = |texts: &[&str]| texts.iter().any(|text| is(error, text));

    if is_any(&[
        "user name is empty",
        "authentication failed",
        "permission denied",
        "invalid auth token",
    ]) {
        return Refusal::Denied(message).into();
    }

    if is_any(&[
        "revision of auth store is old",
        "authentication is not enabled",
        CLOSED,
    ]) || message.ends_with("no leader")
    {
        return Failure::Unsent(message);
    }

    // Not a refusal: etcd's `quotaApplierV3` applies the write that crosses the quota, and then returns this error.
    if is(error, "database space exceeded") {
        return Failure::Final(Error::Unknown(format!(
            "{message}; {}",
            super::growth::WHEN_FULL
        )));
    }

    if is(error, "too many operations") {
        return Refusal::Invalid(format!(
            "{message}; raise etcd's --max-txn-ops to {}",
            Op::MAX_CHANGES
        ))
        .into();
    }
    if is_any(&["request is too large", "received message larger than max"]) {
        return Refusal::Invalid(format!("{message}; raise etcd's --max-request-bytes")).into();
    }

    match status.code() {
        Code::InvalidArgument => Refusal::Invalid(message).into(),
        _ => Failure::Unknown(message),
    }
}
