//! The families of `/metrics`: names, help, and where each number comes from.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::links::MemberLink;
use agent::handle::{NodeHandle, latency};
use agent::telemetry::meters::{ALERTED, IGNORED, Meters};
use agent::telemetry::statistics::Statistics;
use base::Way;
use health::MemberState;
use health::alerting::label_name;
use health::{Asset, Audience, CheckResult, Flags, Overview, Phase, Row, State, View};
use service::published::readable::{Labels, is_item_readable};
use transport::Reason;

use super::writer::{Seconds, Writer};

/// The labels of `roundsman_target_state` that `metrics.labels` cannot replace.
const STATE_LABELS: [&str; 3] = ["target", "group", "state"];

const CERT_EXPIRY: &str = "probe_ssl_earliest_cert_expiry";
const DOMAIN_EXPIRY: &str = "roundsman_domain_expiry_timestamp_seconds";

/// What all series of one response share.
pub(super) struct Scrape {
    pub(super) handle: Arc<NodeHandle>,
    pub(super) overview: Overview,
    audience: Audience,
    /// The keys in `metrics.labels`, each with its name in the response.
    labels: Vec<(String, String)>,
}

impl Scrape {
    pub(super) fn of(handle: Arc<NodeHandle>, audience: Audience) -> Self {
        let shown = Labels::of(&handle, audience);
        let mut labels: Vec<(String, String)> = Vec::new();
        for key in handle
            .settings()
            .metrics
            .labels
            .iter()
            .filter(|key| shown.shows(key))
        {
            let name = label_name(key);
            if !STATE_LABELS.contains(&&*name) && labels.iter().all(|(_, known)| *known != name) {
                labels.push((String::from(&**key), name));
            }
        }
        Self {
            overview: handle.overview(),
            handle,
            audience,
            labels,
        }
    }
}

/// A family with series for each target; the names are blackbox_exporter's.
#[derive(Debug)]
pub(super) struct Family {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// `false` if only targets with `each` can have a series, so that no others need to be read.
    pub(super) may_occur: fn(&Statistics) -> bool,
    pub(super) write: fn(&Scrape, Target<'_>, &mut Writer),
}

pub(super) type Target<'a> = (&'a Row, &'a str, Flags);

pub(super) const PER_TARGET: &[Family] = &[
    Family {
        name: "probe_success",
        help: "Whether the last conclusive check passed. Absent if it passed but is no longer recent.",
        may_occur: |_| true,
        write: success,
    },
    Family {
        name: "probe_duration_seconds",
        help: "Duration of the last check.",
        may_occur: |_| true,
        write: duration,
    },
    Family {
        name: "probe_http_duration_seconds",
        help: "Duration of each phase of the last HTTP check.",
        may_occur: |_| true,
        write: http_duration,
    },
    Family {
        name: CERT_EXPIRY,
        help: "Earliest expiry time in the certificate chain, in seconds since the epoch.",
        may_occur: Statistics::has_cert_expiry,
        write: |scrape, target, out| expiry(scrape, target, (Asset::Certificate, CERT_EXPIRY), out),
    },
    Family {
        name: DOMAIN_EXPIRY,
        help: "Expiry time of the domain's registration, in seconds since the epoch.",
        may_occur: Statistics::has_domain_expiry,
        write: |scrape, target, out| expiry(scrape, target, (Asset::Domain, DOMAIN_EXPIRY), out),
    },
    Family {
        name: "roundsman_target_tls_fallback_info",
        help: "Present if the last check needed the OpenSSL fallback, with the TLS version and cipher suite.",
        may_occur: Statistics::has_tls_fallback,
        write: tls_fallback,
    },
    Family {
        name: "roundsman_target_state",
        help: "1 for the target's current state. Includes the labels listed in metrics.labels.",
        may_occur: |_| true,
        write: state,
    },
];

fn state(scrape: &Scrape, (row, name, flags): Target<'_>, out: &mut Writer) {
    let values = [name, row.group().unwrap_or(""), flags.state().name()];
    let mut labels = Vec::with_capacity(values.len() + scrape.labels.len());
    labels.extend(STATE_LABELS.into_iter().zip(values));
    for (wanted, name) in &scrape.labels {
        let label = row.labels().find(|(key, _)| key == wanted);
        labels.push((name, label.map_or("", |(_, value)| value)));
    }
    out.sample("roundsman_target_state", &labels, 1);
}

fn success(scrape: &Scrape, (row, name, flags): Target<'_>, out: &mut Writer) {
    let is_outage = flags.is_outage();
    let passed = if flags.is_overall() {
        (row.state() == State::Up || is_outage).then_some(!is_outage)
    } else {
        last_conclusive(&scrape.handle, row).map(|result| result == CheckResult::Passed)
    };
    if let Some(passed) = passed.filter(|passed| !passed && is_outage || !flags.is_stale()) {
        out.sample("probe_success", &[("target", name)], u8::from(passed));
    }
}

fn last_conclusive(handle: &NodeHandle, row: &Row) -> Option<CheckResult> {
    let is_conclusive = |result: &CheckResult| !matches!(result, CheckResult::Inconclusive(_));
    let last = handle.statistics().last(row.slot)?.result;
    if is_conclusive(&last) {
        return Some(last);
    }
    let recent = handle.statistics().recent(row.slot);
    recent
        .iter()
        .map(|periods| periods.result)
        .rfind(is_conclusive)
}

fn duration(scrape: &Scrape, (row, name, flags): Target<'_>, out: &mut Writer) {
    let handle = &*scrape.handle;
    let latency = if flags.is_overall() {
        latency::last_known(handle, row)
    } else {
        handle.statistics().last(row.slot).map(|it| it.latency)
    };
    if let Some(latency) = latency {
        let labels = [("target", name)];
        out.sample("probe_duration_seconds", &labels, Seconds(latency));
    }
}

fn http_duration(scrape: &Scrape, (row, name, flags): Target<'_>, out: &mut Writer) {
    let is_http = || matches!(probes::kind_of(row.probe_tag()), "http" | "http_steps");
    let phases = scrape.handle.statistics().phases(row.slot);
    let Some(phases) = phases.filter(|_| !flags.is_overall() && is_http()) else {
        return;
    };
    for phase in Phase::ALL {
        let labels = [("target", name), ("phase", phase.name())];
        out.sample(
            "probe_http_duration_seconds",
            &labels,
            Seconds(phases.get(phase)),
        );
    }
}

fn expiry(
    scrape: &Scrape,
    (row, name, flags): Target<'_>,
    (asset, metric): (Asset, &'static str),
    out: &mut Writer,
) {
    let handle = &*scrape.handle;
    let at = if flags.is_overall() {
        let zones = scrape.overview.view.zone_rows(row);
        zones
            .filter_map(|(_, row)| latency::expiry(handle, row)?.time_of(asset))
            .min()
    } else {
        (handle.statistics().expiry(row.slot)).and_then(|it| it.time_of(asset))
    };
    if let Some(at) = at {
        out.sample(metric, &[("target", name)], at.0.div_euclid(1_000));
    }
}

fn tls_fallback(scrape: &Scrape, (row, name, flags): Target<'_>, out: &mut Writer) {
    let fallback = |row: &Row| scrape.handle.statistics().tls_fallback(row.slot);
    let found = if flags.is_overall() {
        scrape
            .overview
            .view
            .zone_rows(row)
            .find_map(|it| fallback(it.1))
    } else {
        fallback(row)
    };
    if let Some(tls) = found {
        let labels = [
            ("target", name),
            ("version", &tls.version),
            ("cipher", &tls.cipher),
        ];
        out.sample("roundsman_target_tls_fallback_info", &labels, 1);
    }
}

/// Writes the metrics that are not per target.
pub(super) fn node(scrape: &Scrape, out: &mut Writer) {
    let Scrape {
        handle, overview, ..
    } = scrape;
    let view = &*overview.view;
    checks(handle.meters(), out);
    targets(handle, overview, out);
    cluster(handle.meters(), view, out);
    joining(handle, out);
    links(handle, view, out);
    queues(handle.meters(), out);
    alerts(handle, out);
    paths(handle, out);
    lists(handle.meters(), out);
    config_items(handle, scrape.audience, out);
    history(handle, out);
    process(handle.meters(), out);
}

fn checks(meters: &Meters, out: &mut Writer) {
    let name = "roundsman_checks_total";
    let help = "Checks by result. Skipped checks were not run.";
    let results = [
        ("passed", meters.passed.get()),
        ("failed", meters.failed.get()),
        ("inconclusive", meters.inconclusive.get()),
        ("skipped", meters.skipped.get()),
    ];
    out.labelled(name, "counter", help, "result", results);

    let name = "roundsman_check_lag_seconds";
    let help = "Delay between the scheduled and the actual start of checks.";
    out.family(name, "histogram", help);
    // Observations may arrive during the read, and no bucket may exceed the count.
    let buckets: Vec<(f64, u64)> = meters.lag.cumulative().collect();
    let count = meters.lag.count().max(buckets.last().map_or(0, |b| b.1));
    let bucket = "roundsman_check_lag_seconds_bucket";
    for (bound, below) in buckets {
        out.sample(bucket, &[("le", &bound.to_string())], below);
    }
    out.sample(bucket, &[("le", "+Inf")], count);
    out.sample("roundsman_check_lag_seconds_sum", &[], meters.lag.sum());
    out.sample("roundsman_check_lag_seconds_count", &[], count);

    let name = "roundsman_transitions_total";
    let help = "State changes, by new state.";
    let counts = State::ALL.map(|state| (state.name(), meters.transitions_to(state).get()));
    out.labelled(name, "counter", help, "to", counts);
}

fn targets(handle: &NodeHandle, overview: &Overview, out: &mut Writer) {
    let name = "roundsman_targets";
    let counts = State::ALL.map(|state| (state.name(), overview.counts.of(state)));
    out.labelled(name, "gauge", "Targets by state.", "state", counts);
    let name = "roundsman_targets_unconfirmed";
    let help = "Failing targets whose state is unknown because too few members respond to \
             confirm the outage.";
    out.single(name, "gauge", help, overview.unconfirmed);
    let help = "Targets whose next conclusive check is overdue.";
    out.single("roundsman_targets_stale", "gauge", help, overview.stale);
    let help = "Targets that no live node checks.";
    out.single("roundsman_targets_unowned", "gauge", help, overview.unowned);
    let help = "Targets that this node checks.";
    let owned = overview.count(&Flags::is_checked_here);
    out.single("roundsman_owned_targets", "gauge", help, owned);
    let help = "Per-zone checks that this node runs for targets with from.each.";
    let owned = overview.zone_checks.get(&handle.identity().name);
    out.single(
        "roundsman_owned_zone_checks",
        "gauge",
        help,
        owned.unwrap_or(&0),
    );
}

fn joining(handle: &NodeHandle, out: &mut Writer) {
    let joining = handle.joining();
    let help = "0 if cluster.join names other nodes and this node has no live peer, otherwise 1.";
    out.single(
        "roundsman_cluster_joined",
        "gauge",
        help,
        u64::from(!joining.is_alone),
    );
    let name = "roundsman_join_failure";
    let help = "1 for each join address that does not lead to a member.";
    out.family(name, "gauge", help);
    for failure in &joining.failures {
        let labels = [
            ("address", &*failure.address()),
            ("cause", failure.cause.name()),
        ];
        out.sample(name, &labels, 1_u64);
    }
}

fn cluster(meters: &Meters, view: &View, out: &mut Writer) {
    let name = "roundsman_config_in_effect";
    let help = "Whether the cluster-wide sections of this node's config file are in effect; 1 if it has none.";
    let is_in_effect = view.cluster_view().is_none_or(|cluster_view| {
        let mut member_views = cluster_view.members.iter();
        !member_views.any(|member_view| {
            member_view.name == cluster_view.me && member_view.file == Some(false)
        })
    });
    out.single(name, "gauge", help, u64::from(is_in_effect));

    let name = "roundsman_members";
    out.family(name, "gauge", "Members by state, including this node.");
    for state in MemberState::ALL {
        let members = match view.cluster_view() {
            Some(cluster_view) => cluster_view
                .members
                .iter()
                .filter(|m| m.state == state)
                .count(),
            None => usize::from(state == MemberState::Alive),
        };
        out.sample(name, &[("state", state.name())], members);
    }

    let ways = [("datagram", Way::Datagram), ("stream", Way::Stream)];
    let lanes = ways.map(|(kind, way)| (kind, meters.traffic.of(way)));
    let name = "roundsman_gossip_bytes_total";
    out.family(name, "counter", "Bytes exchanged with other nodes.");
    for (kind, lane) in lanes {
        let sample = |direction| [("direction", direction), ("kind", kind)];
        out.sample(name, &sample("in"), lane.bytes_in.get());
        out.sample(name, &sample("out"), lane.bytes_out.get());
    }

    let name = "roundsman_gossip_messages_total";
    out.family(name, "counter", "Messages exchanged with other nodes.");
    for (kind, lane) in lanes {
        let sample = |direction| [("direction", direction), ("kind", kind)];
        out.sample(name, &sample("in"), lane.messages_in.get());
        out.sample(name, &sample("out"), lane.messages_out.get());
    }

    let mut dropped = |name, help, reasons: &[Reason], way| {
        out.family(name, "counter", help);
        for &reason in reasons {
            let count = meters.traffic.of(way).dropped(reason).get();
            out.sample(name, &[("reason", reason.name())], count);
        }
    };

    let name = "roundsman_datagrams_dropped_total";
    let help = "Dropped datagrams, by reason.";
    dropped(name, help, &Reason::OF_DATAGRAMS, Way::Datagram);
    let name = "roundsman_streams_dropped_total";
    let help = "Dropped connections and stream messages between nodes, by reason.";
    dropped(name, help, &Reason::OF_STREAMS, Way::Stream);

    let name = "roundsman_cluster_ignored_total";
    let help = "Messages from other members that this node ignored, by reason.";
    let counts = meters.ignored.iter().map(|meter| meter.get());
    out.labelled(name, "counter", help, "reason", IGNORED.iter().zip(counts));
}

fn links(handle: &NodeHandle, view: &View, out: &mut Writer) {
    let links = view.cluster_view().into_iter().flat_map(|cluster_view| {
        let link = move |member_view| MemberLink::of(handle, cluster_view, member_view);
        let member_views = cluster_view.members.iter();
        member_views.filter_map(move |member_view| Some((&*member_view.name, link(member_view)?)))
    });
    let links: BTreeMap<&str, MemberLink> = links.collect();

    let name = "roundsman_link_info";
    let help =
        "1 for the transport from this node to each live member, with the relay if there is one.";
    out.family(name, "gauge", help);
    for (&peer, link) in &links {
        let via = link.via.as_deref().unwrap_or("");
        out.sample(
            name,
            &[("peer", peer), ("transport", link.transport), ("via", via)],
            1,
        );
    }

    let name = "roundsman_link_rtt_seconds";
    let help = "Round-trip time from this node to each live member.";
    let times = links
        .iter()
        .filter_map(|(peer, link)| Some((peer, link.rtt?.as_secs_f64())));
    out.labelled(name, "gauge", help, "peer", times);
}

fn queues(meters: &Meters, out: &mut Writer) {
    let name = "roundsman_store_dots";
    let help = "Records in the store file.";
    out.single(name, "gauge", help, meters.store_records.get());

    let name = "roundsman_store_origins";
    let help = "Origins in the store, one for each start of a node. Replication fails at 65,000.";
    out.single(name, "gauge", help, meters.store_origins.get());

    let name = "roundsman_store_failing";
    let help = "1 while the store file is not writable. Checks continue; API writes are refused.";
    out.single(name, "gauge", help, meters.store_failing.get());

    let name = "roundsman_store_unreadable";
    let help = "Records in the store file that this version could not read at startup.";
    out.single(name, "gauge", help, meters.store_unreadable.get());

    let name = "roundsman_queue_depth";
    let help = "Items in each internal queue; bytes for the streams between nodes.";
    let queues = [
        ("driver", &meters.queue_driver),
        ("waiting", &meters.queue_waiting),
        ("in_flight", &meters.queue_in_flight),
        ("disk", &meters.queue_disk),
        ("streams_in_bytes", &meters.queue_streams_in),
        ("streams_out_bytes", &meters.queue_streams_out),
    ];
    let depths = queues.map(|(queue, meter)| (queue, meter.get()));
    out.labelled(name, "gauge", help, "queue", depths);

    let name = "roundsman_api_connections_refused_total";
    let help = "API connections refused because the connection limit was reached.";
    out.single(name, "counter", help, meters.api_refused.get());
}

fn paths(handle: &NodeHandle, out: &mut Writer) {
    let help = "0 while several hosts on the network path are silent and none responds.";
    let paths = handle.paths();
    let states = paths
        .iter()
        .map(|(name, is_lost)| (name, u8::from(!is_lost)));
    out.labelled("roundsman_uplink_path_up", "gauge", help, "path", states);
}

fn alerts(handle: &NodeHandle, out: &mut Writer) {
    let alerts = handle.meters().alerts().clone();
    let name = "roundsman_alerts_total";
    let help = "Notifications sent by this node, by sink and result.";
    out.family(name, "counter", help);
    for (sink, counts) in alerts {
        for (result, count) in ALERTED.into_iter().zip(counts) {
            out.sample(name, &[("sink", &sink), ("result", result)], count);
        }
    }
    let sinks = &handle.alert_status().sinks;
    let name = "roundsman_alert_sink_failing";
    let help = "1 while no node can reach the sink.";
    let failing = sinks
        .iter()
        .map(|it| (&it.name, u8::from(it.failure.is_some())));
    out.labelled(name, "gauge", help, "sink", failing);
    let name = "roundsman_alert_sink_rejecting";
    let help = "1 while the sink rejects a pending notification.";
    let rejecting = sinks
        .iter()
        .map(|it| (&it.name, u8::from(it.rejected.is_some())));
    out.labelled(name, "gauge", help, "sink", rejecting);
}

fn config_items(handle: &NodeHandle, audience: Audience, out: &mut Writer) {
    let name = "roundsman_config_item_nodes";
    let help = "Live nodes that can use a sink, maintenance window or discovery source.";
    out.family(name, "gauge", help);
    for ((section, item), availability) in handle.applied().items().iter() {
        if !is_item_readable(handle, section, item, audience) {
            continue;
        }
        out.sample(
            name,
            &[("section", section), ("name", item)],
            availability.nodes.len(),
        );
    }
}

fn lists(meters: &Meters, out: &mut Writer) {
    let lists = meters.lists().clone();
    let name = "roundsman_discovery_successful";
    let help = "Whether the last read of the discovery source succeeded. Exported by the node \
             that polls it.";
    let values = lists
        .iter()
        .map(|(list, listed)| (list, u8::from(listed.is_readable)));
    out.labelled(name, "gauge", help, "list", values);
    let name = "roundsman_discovery_targets";
    let help = "Targets in the last successful read of the discovery source.";
    let values = lists.iter().map(|(list, listed)| (list, listed.targets));
    out.labelled(name, "gauge", help, "list", values);
    let name = "roundsman_discovery_invalid_targets";
    let help = "Invalid targets and annotations in the discovery source.";
    let values = lists.iter().map(|(list, listed)| (list, listed.invalid));
    out.labelled(name, "gauge", help, "list", values);
}

fn history(handle: &NodeHandle, out: &mut Writer) {
    let meters = handle.meters();
    let totals = handle.history().totals();

    let name = "roundsman_history_targets";
    let help = "Targets in this node's history file.";
    out.single(name, "gauge", help, totals.targets);

    let name = "roundsman_history_backlog";
    let help = "Items of history that have yet to be copied to or from peers.";
    out.single(name, "gauge", help, totals.backlog + totals.incoming);

    let name = "roundsman_history_failures_total";
    let help = "Reads and writes of the history file that failed or found damage.";
    out.single(name, "counter", help, totals.failures + totals.damaged);

    let name = "roundsman_history_damaged_blocks_total";
    let help = "Damaged or missing blocks found in the history file.";
    out.single(name, "counter", help, totals.damaged);

    let name = "roundsman_history_unwritten_blocks";
    let help = "Blocks of history that exist only in memory.";
    out.single(name, "gauge", help, totals.unwritten);

    let name = "roundsman_history_clock_offset_seconds";
    let help = "Correction of this node's clock for recording history.";
    out.single(name, "gauge", help, totals.clock_offset_ms / 1_000);

    let name = "roundsman_history_dropped_total";
    let help = "Batches of check results missing from the history because the disk stalled.";
    out.single(name, "counter", help, meters.history_dropped.get());
}

fn process(meters: &Meters, out: &mut Writer) {
    let name = "roundsman_log_lines_dropped_total";
    let help = "Log lines dropped because standard error was blocked.";
    out.single(name, "counter", help, meters.log_dropped.get());
    let name = "roundsman_config_last_reload_successful";
    let help = "Whether the last config reload succeeded.";
    out.single(name, "gauge", help, meters.reload_ok.get());
    let name = "roundsman_config_last_reload_success_timestamp_seconds";
    let help = "Time of the last successful config reload, in seconds since the epoch.";
    out.single(name, "gauge", help, meters.reloaded_at.get());
    let name = "roundsman_config_restart_required";
    let help = "Whether the reloaded config has settings that take effect only after a restart.";
    out.single(name, "gauge", help, meters.restart_required.get());
    let name = "roundsman_build_info";
    out.family(name, "gauge", "Always 1. The label contains the version.");
    out.sample(name, &[("version", env!("CARGO_PKG_VERSION"))], 1);
}
