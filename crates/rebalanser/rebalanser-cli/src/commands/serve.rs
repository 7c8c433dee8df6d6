//! Runs one server of the embedded log, restarts it after disk errors, and reports its state.

mod exposure;

use std::process::ExitCode;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use registry::Tls;
use registry::log::{Member, Settings, Statistics};
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use crate::arguments::Serve;
use crate::monitor::{Check, Metrics, Monitor, Source};
use crate::{Failure, run};

/// The first and the longest delay before a restart.
const RESTART_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// A server whose last sample is older than these is not ready, and not healthy: its runtime is stuck.
const STALE: [Duration; 2] = [Duration::from_secs(2), Duration::from_secs(10)];

/// A running server.
pub(crate) struct Server {
    member: Member,
    report: Report,
}

/// The latest sample and its time, or why the server is waiting for a restart.
#[derive(Clone)]
struct Report(Arc<Mutex<Result<(Statistics, Instant), String>>>);

/// Serves until a signal.
pub(crate) async fn serve(serve: &Serve) -> Result<ExitCode, Failure> {
    let mut signals = run::Signals::new()?;
    run::raise_files();
    let monitor = Monitor::start(serve.http.address.as_deref())?;
    let server = start(serve, &monitor).await?;
    Ok(keep(serve, server, signals.next()).await)
}

/// Starts the server and adds it to `monitor`.
pub(crate) async fn start(serve: &Serve, monitor: &Monitor) -> Result<Server, Failure> {
    match tls(serve) {
        Some(tls) => Member::check_tls(&tls).map_err(Failure::input)?,
        None => exposure::check(serve)?,
    }
    let member = open(serve).await.map_err(Failure::other)?;
    let report = Report(Arc::new(Mutex::new(Ok((
        member.statistics(),
        Instant::now(),
    )))));
    monitor.add(report.clone());
    Ok(Server { member, report })
}

/// Serves until `end`. A full disk stops the engine, so it is restarted until there is space again.
pub(crate) async fn keep(serve: &Serve, server: Server, end: impl Future<Output = ()>) -> ExitCode {
    let Server { mut member, report } = server;
    let mut end = std::pin::pin!(end);
    let mut delay = RESTART_DELAYS[0];

    loop {
        let began = Instant::now();
        let mut why = tokio::select! {
            why = member.failed() => why,
            _ = async { tokio::join!(log_leaders(&member), report.sample(&member)) } => {
                unreachable!("both loop for ever")
            }
            () = &mut end => {
                member.stop().await;
                return ExitCode::SUCCESS;
            }
        };
        member.stop().await;

        if began.elapsed() > RESTART_DELAYS[1] {
            delay = RESTART_DELAYS[0];
        }

        member = loop {
            error!(
                event = "log_server_failed",
                why, "the log server failed; restarting it in {delay:?}"
            );
            report.set(Err(why));
            tokio::select! {
                () = sleep(delay) => {}
                () = &mut end => return ExitCode::from(1),
            }
            delay = (delay * 2).min(RESTART_DELAYS[1]);
            match open(serve).await {
                Ok(member) => break member,
                Err(error) => why = error,
            }
        };
    }
}

fn tls(serve: &Serve) -> Option<Tls> {
    Some(serve.tls.files()).filter(|tls| *tls != Tls::default())
}

async fn open(serve: &Serve) -> Result<Member, String> {
    let settings = Settings {
        listen: serve.listen.clone(),
        join: serve.join.clone(),
        folder: serve.data.clone(),
    };
    let member = match tls(serve) {
        Some(tls) => Member::start_with_tls(settings, tls).await,
        None => Member::start(settings).await,
    };
    let member = member.map_err(|error| error.to_string())?;
    info!(event = "log_server_started", address = %member.address(), folder = %serve.data.display(), "log server started");
    Ok(member)
}

async fn log_leaders(member: &Member) {
    member.ready().await;
    info!(
        event = "log_server_ready",
        members = member.members().join(","),
        "ready"
    );
    let mut leader = String::new();
    loop {
        leader = member.leader(&leader).await;
        info!(event = "log_leader_changed", leader, "log leader changed");
    }
}

impl Report {
    fn set(&self, sample: Result<(Statistics, Instant), String>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = sample;
    }

    fn get(&self) -> Result<(Statistics, Instant), String> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    async fn sample(&self, member: &Member) {
        loop {
            self.set(Ok((member.statistics(), Instant::now())));
            sleep(SAMPLE_INTERVAL).await;
        }
    }
}

impl Source for Report {
    /// Restarting the process would help neither without a quorum nor with a full disk.
    fn health(&self) -> Check {
        match self.get() {
            Ok((_, at)) if at.elapsed() > STALE[1] => Err("log: the server is stuck".to_owned()),
            Ok(_) => Ok("log: ok".to_owned()),
            Err(why) => Ok(format!("log: restarting after an error: {why}")),
        }
    }

    fn readiness(&self) -> Check {
        let why = match self.get() {
            Ok((_, at)) if at.elapsed() > STALE[0] => "the server is stuck".to_owned(),
            Ok((it, _)) if it.is_ready => return Ok("log: a quorum is reachable".to_owned()),
            Ok((it, _)) => it
                .problem
                .unwrap_or_else(|| "no quorum is reachable".to_owned()),
            Err(why) => format!("restarting after an error: {why}"),
        };
        Err(format!("log: {why}"))
    }

    fn metrics(&self, metrics: &mut Metrics) {
        let help = "Whether this server is in contact with a quorum.";
        metrics
            .gauge("rebalanser_log_ready", help)
            .value(self.readiness().is_ok());

        let Ok((it, _)) = self.get() else { return };
        if let Some(identity) = it.identity {
            let mut info =
                metrics.gauge("rebalanser_log_info", "The identity of this server's log.");
            info.labeled(&[("identity", &identity.to_string())], 1);
        }

        let help = "The time to write and fsync one batch.";
        metrics.histogram("rebalanser_log_fsync_duration_seconds", help, &it.fsyncs);
        if let Some(free) = it.disk_free_bytes {
            let help = "The free space on the file system of the data directory.";
            metrics
                .gauge("rebalanser_log_disk_free_bytes", help)
                .value(free);
        }

        let voters = || it.servers.iter().filter(|server| server.is_voter);
        let all = voters().count();
        let reachable = voters().filter(|it| it.is_reachable).count();
        #[rustfmt::skip]
        let values = [
            ("is_leader", u64::from(it.is_leader), "Whether this server is the leader."),
            ("voters", all as u64, "Servers that count toward the quorum."),
            ("reachable_voters", reachable as u64, "Voters that this server reaches, including itself."),
            ("learners", (it.servers.len() - all) as u64, "Servers that are catching up or were replaced."),
            ("term", it.term, "The Raft term."),
            ("applied_index", it.applied_index, "The index of the last applied entry."),
            ("entries", it.entries, "Log entries on this server's disk."),
            ("revision", it.revision.0, "The revision of this server's copy of the keys."),
            ("keys", it.keys, "Keys in the registry."),
            ("disk_bytes", it.disk_bytes, "The size of the data file."),
            ("warnings", it.warnings.len() as u64, "Current warnings about a slow or almost full disk."),
            ("queued_writes", it.queued_writes, "Writes that were accepted and are not complete."),
            ("queued_bytes", it.queued_bytes, "The size of the queued writes."),
            ("refused_writes_total", it.refused_writes, "Writes refused because the queue was full."),
            ("dropped_writes_total", it.dropped_writes, "Writes discarded because they expired or their client disconnected."),
            ("connections", it.connections, "Open connections from clients and peers."),
            ("leader_changes_total", it.leader_changes, "Leader changes that this server has seen."),
            ("reads_total", it.reads, "Reads handled as the leader."),
            ("writes_total", it.writes, "Writes handled as the leader."),
            ("forwarded_requests_total", it.forwarded_requests, "Requests forwarded to the leader."),
            ("failed_requests_total", it.failed_requests, "Requests that were declined or have an unknown outcome."),
            ("failed_handshakes_total", it.failed_handshakes, "Connections that ended during the handshake."),
        ];

        for (name, value, help) in values {
            let name = format!("rebalanser_log_{name}");
            if name.ends_with("_total") {
                metrics.counter(&name, help).value(value);
            } else {
                metrics.gauge(&name, help).value(value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::arguments::{Arguments, Command};

    /// Waits until the response to `path` contains `text`.
    async fn until(address: &str, path: &str, text: &str) {
        let attempt = || async {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = format!("GET {path} HTTP/1.1\r\nhost: test\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response.contains(text).then_some(()).ok_or(response)
        };
        let found = testkit::Wait::secs(60).poll_async(attempt).await;
        found.unwrap_or_else(|response| panic!("{path} lacks {text}: {response}"));
    }

    #[tokio::test]
    async fn a_server_is_ready_only_while_it_has_a_quorum() {
        let [first, second, http] = [(); 3].map(|()| testkit::free_address().to_string());
        let folder = tempfile::tempdir().unwrap();
        let arguments = |listen: &str| {
            let line = format!("rebalanser serve --listen {listen} --join {first},{second}");
            let Command::Serve(serve) = Arguments::parse_from(line.split(' ')).command else {
                panic!("{line}");
            };
            let data = folder.path().join(listen);
            Serve { data, ..serve }
        };
        let serve = arguments(&first);
        let monitor = Monitor::start(Some(&http)).unwrap();
        let server = start(&serve, &monitor).await.unwrap();
        let checks = async {
            until(&http, "/readyz", &format!("waiting for {second}")).await;
            let peer = open(&arguments(&second)).await.unwrap();
            until(&http, "/readyz", "200 OK").await;
            until(&http, "/metrics", "\nrebalanser_log_reachable_voters 2\n").await;
            peer.stop().await;
            until(&http, "/readyz", "503 Service").await;
            until(&http, "/metrics", "\nrebalanser_log_ready 0\n").await;
            until(&http, "/healthz", "200 OK").await;
        };
        assert_eq!(keep(&serve, server, checks).await, ExitCode::SUCCESS);
    }
}
