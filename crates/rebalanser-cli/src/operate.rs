//! Verbs that change a group.

use std::process::ExitCode;

use rebalanser::Strategy;
use registry::{Error, Refusal};
use serde_json::{Value, json};

use crate::arguments::{Operate, Place};
use crate::{Failure, group, names, out};

/// What was done: for people, and for programs.
type Done = (String, Value);

pub(crate) async fn operate(verb: &Operate, json: bool) -> Result<ExitCode, Failure> {
    let (text, document) = match verb {
        Operate::Add {
            place,
            resources,
            weight,
        } => add(place, resources, *weight).await?,
        Operate::Remove { place, resources } => remove(place, resources).await?,
        Operate::Drain {
            place,
            member,
            undo,
        } => drain(place, member, *undo).await?,
        Operate::Pause { place } => {
            there(place, group(place)?.pause(true).await)?;
            let text = "paused: only resources that lose their member move";
            (text.to_owned(), json!({ "paused": true }))
        }
        Operate::Resume { place } => {
            there(place, group(place)?.pause(false).await)?;
            ("goes on".to_owned(), json!({ "paused": false }))
        }
        Operate::Rebalance { place } => {
            there(place, group(place)?.rebalance().await)?;
            let text = "asked for a new plan; `status` shows what comes of it";
            (text.to_owned(), json!({ "asked": true }))
        }
        Operate::Forget {
            place,
            member,
            force,
        } => forget(place, member, *force).await?,
        Operate::Strategy { place, strategy } => set_strategy(place, (*strategy).into()).await?,
    };
    if json {
        out::json(&document);
    } else {
        out::say(text);
    }
    Ok(ExitCode::SUCCESS)
}

async fn add(place: &Place, resources: &[String], weight: Option<u32>) -> Result<Done, Failure> {
    let names = names::read(resources)?;
    let (group, given) = (group(place)?, names.len());
    let Some(weight) = weight else {
        let added = group.add(&names).await.map_err(explain)?;
        let there = if added < given {
            "; the others were there"
        } else {
            ""
        };
        let text = format!("added {added} of {given}{there}");
        return Ok((text, json!({ "added": added, "given": given })));
    };
    let set = group.set(names.iter().map(|name| (name, weight))).await;
    let set = set.map_err(explain)?;
    let document = json!({ "set": set, "given": given, "weight": weight });
    Ok((format!("{set} of weight {weight}"), document))
}

async fn remove(place: &Place, resources: &[String]) -> Result<Done, Failure> {
    let group = group(place)?;
    let known = group.view().await.map_err(explain)?.resources;
    // The library takes any text for a name, also one that `names` would clean.
    let is_exact = |name: &String| name != "-" && known.contains_key(name.as_str());
    let (mut names, others): (Vec<_>, Vec<_>) = resources.iter().cloned().partition(is_exact);
    names.extend(names::read(&others)?);
    let (removed, given) = (group.remove(&names).await.map_err(explain)?, names.len());
    let text = format!("removed {removed} of {given}");
    Ok((text, json!({ "removed": removed, "given": given })))
}

async fn drain(place: &Place, member: &str, undo: bool) -> Result<Done, Failure> {
    let group = group(place)?;
    let view = group.view().await.map_err(explain)?;
    // A name stays drained while its member is down for maintenance.
    if !view.cards.contains_key(member) && !view.drained.contains(member) {
        return Err(no_member(place, member));
    }
    let text = if undo {
        group.undrain(member).await.map_err(explain)?;
        format!("{member} gets resources again")
    } else {
        group.drain(member).await.map_err(explain)?;
        format!("{member} gives its resources to others and gets none until `drain --undo`")
    };
    Ok((text, json!({ "member": member, "drained": !undo })))
}

async fn forget(place: &Place, member: &str, force: bool) -> Result<Done, Failure> {
    let group = group(place)?;
    if !force && group.is_beating(member).await.map_err(explain)? {
        return Err(Failure::other(format!(
            "{member} is alive, and others would start what it still works on; stop it, or use `rebalanser drain`"
        )));
    }
    if !group.declare_gone(member).await.map_err(explain)? {
        return Err(no_member(place, member));
    }
    let text = format!("{member} is gone; others take over");
    Ok((text, json!({ "member": member, "gone": true })))
}

async fn set_strategy(place: &Place, strategy: Strategy) -> Result<Done, Failure> {
    let group = group(place)?;
    there(place, group.view().await.map(|view| view.charter.is_some()))?;
    if !group.set_strategy(strategy).await.map_err(explain)? {
        return Err(Failure::other(
            "the group has members; stop them first, and `rebalanser forget` those that crashed",
        ));
    }
    let text = format!("the group's strategy is {strategy}");
    Ok((text, json!({ "strategy": strategy })))
}

fn there(place: &Place, done: Result<bool, Error>) -> Result<(), Failure> {
    if done.map_err(explain)? {
        return Ok(());
    }
    Err(Failure::other(format!(
        "nobody ever joined the group {} on {}",
        place.group,
        registry::without_login(&place.registry)
    )))
}

fn no_member(place: &Place, member: &str) -> Failure {
    Failure::other(format!(
        "the group {} has no member {member}; `rebalanser status` lists them",
        place.group
    ))
}

/// A registry's error with the way out.
pub(crate) fn explain(error: Error) -> Failure {
    let hint = match &error {
        Error::Refused(Refusal::Unreachable(_)) => {
            "; does it run? `rebalanser serve` starts one, --registry names another"
        }
        Error::Unknown(_) => "; look with `rebalanser status`, and try again",
        Error::Refused(_) => "",
    };
    Failure::other(format!("{error}{hint}"))
}
