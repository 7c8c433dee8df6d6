//! One member of the registry that needs nothing else.

use std::process::ExitCode;
use std::time::Duration;

use registry::log::{Member, Settings};
use tokio::time::{Instant, sleep};
use tracing::{error, info};

use crate::arguments::Serve;
use crate::{Failure, run};

/// After a disk was full, how long until the next try, at first and at most.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];

/// Keeps the registry until a signal.
pub(crate) async fn serve(serve: &Serve) -> Result<ExitCode, Failure> {
    let mut signals = run::Signals::new()?;
    run::raise_files();
    let member = start(serve).await.map_err(Failure::other)?;
    Ok(keep(serve, member, signals.next()).await)
}

/// Keeps the registry until `end`. What its disk refused may be taken a moment later: then it goes on.
pub(crate) async fn keep(
    serve: &Serve,
    mut member: Member,
    end: impl Future<Output = ()>,
) -> ExitCode {
    let mut end = std::pin::pin!(end);
    let mut pause = PAUSES[0];
    loop {
        let began = Instant::now();
        let why = tokio::select! {
            why = member.failed() => why,
            () = ready(&member) => unreachable!("it waits for ever once it is ready"),
            () = &mut end => {
                member.stop().await;
                return ExitCode::SUCCESS;
            }
        };
        member.stop().await;
        if began.elapsed() > PAUSES[1] {
            pause = PAUSES[0];
        }
        let mut why = why;
        member = loop {
            error!(
                why,
                "the registry has stopped here; it starts again in {pause:?}"
            );
            tokio::select! {
                () = sleep(pause) => {}
                () = &mut end => return ExitCode::from(1),
            }
            pause = (pause * 2).min(PAUSES[1]);
            match start(serve).await {
                Ok(member) => break member,
                Err(error) => why = error,
            }
        };
    }
}

pub(crate) async fn start(serve: &Serve) -> Result<Member, String> {
    let settings = Settings {
        listen: serve.listen.clone(),
        join: serve.join.clone(),
        folder: serve.data.clone(),
    };
    let member = Member::start(settings).await;
    let member = member.map_err(|error| error.to_string())?;
    info!(address = %member.address(), folder = %serve.data.display(), "keeps a registry");
    Ok(member)
}

/// Says when it is, and who leads from then on.
async fn ready(member: &Member) {
    member.ready().await;
    info!(members = member.members().join(","), "ready");
    let mut leader = String::new();
    loop {
        leader = member.leader(&leader).await;
        info!(leader, "a majority follows");
    }
}
