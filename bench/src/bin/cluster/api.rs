//! The HTTP requests that the benchmark sends to a node. Each has a deadline.

use std::io::{self, BufRead, BufReader, Read};
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;
use ureq::{Agent, RequestBuilder};

pub(crate) const TOKEN: &str = "token-of-the-cluster-benchmark";

#[derive(Debug)]
pub(crate) struct Api {
    agent: Agent,
    url: String,
}

impl Api {
    pub(crate) fn new(address: &str) -> Self {
        Self {
            agent: Agent::config_builder().proxy(None).build().into(),
            url: format!("http://{address}"),
        }
    }

    /// Reads a whole response and returns its size in bytes.
    pub(crate) fn download(&self, path: &str, deadline: Instant) -> Result<u64> {
        Ok(io::copy(&mut self.get(path, deadline)?, &mut io::sink())?)
    }

    pub(crate) fn json(&self, path: &str, deadline: Instant) -> Result<Value> {
        let body = BufReader::new(self.get(path, deadline)?);
        Ok(serde_json::from_reader(body)?)
    }

    pub(crate) fn reload(&self, deadline: Instant) -> Result<()> {
        let request = self.agent.post(format!("{}/-/reload", self.url));
        prepare(request, deadline).send_empty()?;
        Ok(())
    }

    /// The bytes that the node has sent to other nodes. Reads only the start of `/metrics`.
    pub(crate) fn bytes_sent(&self, deadline: Instant) -> Result<u64> {
        let metrics = BufReader::new(self.get("/metrics", deadline)?);
        bytes_sent(metrics).context("/metrics has no roundsman_gossip_bytes_total")
    }

    fn get(&self, path: &str, deadline: Instant) -> Result<impl Read + use<>> {
        let request = self.agent.get(format!("{}{path}", self.url));
        Ok(prepare(request, deadline).call()?.into_body().into_reader())
    }
}

fn prepare<Body>(request: RequestBuilder<Body>, deadline: Instant) -> RequestBuilder<Body> {
    let timeout = deadline.saturating_duration_since(Instant::now());
    let request = request.header("Authorization", format!("Bearer {TOKEN}"));
    request.config().timeout_global(Some(timeout)).build()
}

/// Sums the outgoing series of the traffic counter, and stops reading after them.
fn bytes_sent(metrics: impl BufRead) -> Option<u64> {
    let is_traffic = |line: &String| line.starts_with("roundsman_gossip_bytes_total{");
    let lines = metrics.lines().map_while(Result::ok);
    lines
        .skip_while(|line| !is_traffic(line))
        .take_while(is_traffic)
        .filter(|line| line.contains("direction=\"out\""))
        .filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok())
        .reduce(|sum, bytes| sum + bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outgoing_bytes_are_summed_without_reading_the_per_target_series() {
        let mut metrics = r#"roundsman_checks_total{result="passed"} 5
# TYPE roundsman_gossip_bytes_total counter
roundsman_gossip_bytes_total{direction="in",kind="datagram"} 1
roundsman_gossip_bytes_total{direction="out",kind="datagram"} 20
roundsman_gossip_bytes_total{direction="out",kind="stream"} 300
# TYPE probe_success gauge
unread"#
            .as_bytes();
        assert_eq!(bytes_sent(&mut metrics), Some(320));
        assert_eq!(metrics, b"unread");
    }

    #[test]
    fn a_missing_counter_is_not_zero_bytes() {
        assert_eq!(bytes_sent("up 1\n".as_bytes()), None);
    }
}
