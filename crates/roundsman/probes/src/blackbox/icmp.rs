//! The `icmp` prober: one echo request.

use std::time::{Duration, Instant};

use net::{Trace, parse_address};

use super::modules::IcmpModule;
use super::{Failure, Probing, datagram_address, parse_target};
use crate::icmp::run::{PingOptions, Pinger};

const DURATION: &str = "probe_icmp_duration_seconds";

pub(super) async fn run(probing: &Probing<'_>, module: &IcmpModule) -> Result<bool, Failure> {
    let gauges = &probing.gauges;
    for phase in ["resolve", "rtt", "setup"] {
        gauges.add_phase(DURATION, phase, Duration::ZERO);
    }

    if parse_address(&probing.request.target).is_some() {
        return Err("the target of a ping must not have a port".into());
    }
    let target = parse_target(&probing.request.target, 1)?;
    let endpoint = probing
        .resolve(&target, module.ip.0, Some(DURATION))
        .await?;

    let options = probing.options_from(module.source, endpoint, None);
    let trace = Trace::start();
    let ping = PingOptions {
        payload: module.payload,
        ttl: module.ttl,
        prefers_raw: true,
        dont_fragment: module.dont_fragment,
    };
    let start = Instant::now();
    let run = probing.run(&options, &trace);

    let mut pinger = Pinger::open(&run, datagram_address(&run)?, &ping)?;
    gauges.add_phase(DURATION, "setup", start.elapsed());

    pinger.send().await?;
    pinger.receive(1).await?;
    gauges.add_phase(DURATION, "rtt", pinger.round_trips().sum());
    if let Some(ttl) = pinger.reply_ttl {
        gauges.set("probe_icmp_reply_hop_limit", f64::from(ttl));
    }
    Ok(true)
}
