//! Subcommands that change a group.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use rebalanser::{Forgotten, Group, Strategy};
use registry::{Error, Refusal};
use serde_json::{Value, json};

use crate::arguments::{Location, Operate};
use crate::{Failure, group, names, out};

/// The result as text and as JSON.
type Done = (String, Value);

pub(crate) async fn operate(command: &Operate, json: bool) -> Result<ExitCode, Failure> {
    let (text, document) = match command {
        Operate::Add {
            location,
            lost: true,
            ..
        } => add_lost(&group(location)?).await?,
        Operate::Remove {
            location,
            lost: true,
            ..
        } => dismiss_lost(&group(location)?).await?,
        Operate::Add {
            location,
            resources,
            weight,
            ..
        } => add(location, resources, *weight).await?,
        Operate::Remove {
            location,
            resources,
            ..
        } => remove(location, resources).await?,
        Operate::Pause(location) => {
            require_group(location, group(location)?.pause(true).await)?;
            let text = "paused: resources move only when their member fails, leaves or is drained";
            (text.to_owned(), json!({ "paused": true }))
        }
        Operate::Resume(location) => {
            require_group(location, group(location)?.pause(false).await)?;
            ("resumed".to_owned(), json!({ "paused": false }))
        }
        Operate::Rebalance(location) => {
            require_group(location, group(location)?.rebalance().await)?;
            let text = "requested a new plan; `status` shows the result";
            (text.to_owned(), json!({ "asked": true }))
        }
        Operate::Forget {
            location,
            member,
            force,
        } => forget(location, member, *force).await?,
        Operate::Strategy { location, strategy } => {
            set_strategy(location, (*strategy).into()).await?
        }
    };

    out::result(json, &text, &document);
    Ok(ExitCode::SUCCESS)
}

async fn add(
    location: &Location,
    resources: &[String],
    weight: Option<u32>,
) -> Result<Done, Failure> {
    let listed = names::read(resources, |_| false)?;
    let group = group(location)?;
    let given = listed.len();

    let mut plain = Vec::new();
    let mut weighted = Vec::new();
    for (name, stated) in &listed {
        match stated.or(weight) {
            Some(weight) => weighted.push((name, weight)),
            None => plain.push(name),
        }
    }

    let set = changed(&group, group.upsert(weighted).await).await?;
    if let Some(weight) = weight {
        let is_uniform = listed.iter().all(|(_, stated)| stated.is_none());
        let text = if is_uniform {
            format!("set the weight of {set} resources to {weight}")
        } else {
            format!("set the weight of {set} resources")
        };
        let document = json!({ "set": set, "given": given, "weight": weight });
        return Ok((text, document));
    }

    let added = changed(&group, group.add(&plain).await).await?;
    let mut text = format!("added {added} of {}", plain.len());
    if added < plain.len() {
        text += "; the others already exist";
    }
    let mut document = json!({ "added": added, "given": given });
    if set > 0 {
        text += &format!("; added or changed {set} resources with a weight");
        document["set"] = json!(set);
    }
    Ok((text, document))
}

async fn remove(location: &Location, resources: &[String]) -> Result<Done, Failure> {
    let group = group(location)?;
    let view = group.view().await.map_err(explain)?;
    let lost = view.lost().map(|(name, _)| name);
    let known: BTreeSet<&str> = view
        .resources
        .keys()
        .chain(lost)
        .map(|name| &**name)
        .collect();
    // The library takes any text for a name, also one that `names` would clean or refuse.
    let listed = names::read(resources, |name| known.contains(name))?;
    let removed = group.remove(listed.iter().map(|(name, _)| name)).await;
    let removed = changed(&group, removed).await?;
    let given = listed.len();
    let text = format!("removed {removed} of {given}");
    Ok((text, json!({ "removed": removed, "given": given })))
}

async fn add_lost(group: &Group) -> Result<Done, Failure> {
    let view = group.view().await.map_err(explain)?;
    let added = changed(group, group.upsert(view.lost()).await).await?;
    let text = format!("added {added} lost resources");
    Ok((text, json!({ "added": added, "given": added })))
}

async fn dismiss_lost(group: &Group) -> Result<Done, Failure> {
    let view = group.view().await.map_err(explain)?;
    let removed = group.remove(view.lost().map(|(name, _)| name)).await;
    let removed = changed(group, removed).await?;
    let text = format!("dismissed {removed} lost resources");
    Ok((text, json!({ "removed": removed, "given": removed })))
}

/// The result of a change to the resources. Changing a declared list is a usage error.
async fn changed(group: &Group, result: Result<usize, Error>) -> Result<usize, Failure> {
    match result {
        Err(Error::Refused(Refusal::Invalid(why)))
            if group.view().await.is_ok_and(|view| view.is_declared()) =>
        {
            Err(Failure::input(out::plain(&why)))
        }
        other => other.map_err(explain),
    }
}

async fn forget(location: &Location, member: &str, force: bool) -> Result<Done, Failure> {
    let group = group(location)?;
    let waits =
        format!("waiting up to the TTL of {member} for a heartbeat; --force skips this check");
    let forgotten = if !force {
        announce_wait(group.forget(member), &waits)
            .await
            .map_err(explain)?
    } else if group.declare_gone(member).await.map_err(explain)? {
        Forgotten::Removed
    } else {
        Forgotten::NoSuchMember
    };

    match forgotten {
        Forgotten::Removed => {
            let text = format!("{member} was removed; other members take over its resources");
            Ok((text, json!({ "member": member, "gone": true })))
        }
        Forgotten::Alive => Err(Failure::other(format!(
            "{member} is alive, and removing it would let other members start resources \
                 that it still uses; stop it, or use `rebalanser drain`"
        ))),
        Forgotten::NoSuchMember => Err(no_member(location, member)),
    }
}

/// Prints `notice` if the operation takes long, as it does when it waits for a member's TTL.
pub(crate) async fn announce_wait<T>(operation: impl Future<Output = T>, notice: &str) -> T {
    let mut waiting = std::pin::pin!(operation);
    if let Ok(result) = tokio::time::timeout(Duration::from_millis(1_500), &mut waiting).await {
        return result;
    }
    out::print_error(out::plain(notice));
    waiting.await
}

async fn set_strategy(location: &Location, strategy: Strategy) -> Result<Done, Failure> {
    let group = group(location)?;
    require_group(
        location,
        group.view().await.map(|view| view.charter.is_some()),
    )?;
    if !group.set_strategy(strategy).await.map_err(explain)? {
        return Err(Failure::other(
            "cannot change the strategy while the group has members; stop them first, and \
                 remove crashed ones with `rebalanser forget`",
        ));
    }
    let text = format!("the group's strategy is {strategy}");
    Ok((text, json!({ "strategy": strategy })))
}

fn require_group(location: &Location, done: Result<bool, Error>) -> Result<(), Failure> {
    if done.map_err(explain)? {
        return Ok(());
    }
    Err(Failure::other(format!(
        "no member has ever joined the group {} on {}",
        location.group,
        registry::without_login(&location.registry)
    )))
}

pub(crate) fn no_member(location: &Location, member: &str) -> Failure {
    Failure::other(format!(
        "the group {} has no member {member}; run `rebalanser status` to list the members",
        location.group
    ))
}

/// A registry error with its remedy.
pub(crate) fn explain(error: Error) -> Failure {
    let hint = match &error {
        Error::Refused(Refusal::Unreachable(_)) => {
            "; check --registry; if you have no registry yet, start one with `rebalanser serve`"
        }
        Error::Unknown(_) => "; check the result with `rebalanser status`, then try again",
        Error::Refused(_) => "",
    };
    Failure::other(format!("{error}{hint}"))
}
