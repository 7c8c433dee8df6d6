//! Reduces a failing scenario to the lines and settings that the failure needs.

use base::Duration;

use crate::scenario::Scenario;

/// Returns a small scenario for which `fails` is still true. `fails` must be true for `scenario`.
pub fn minimize(scenario: &Scenario, mut fails: impl FnMut(&Scenario) -> bool) -> Scenario {
    let mut holds = |lines: &[String]| {
        let scenario = lines.join("\n").parse::<Scenario>();
        scenario.is_ok_and(|it| is_runnable(&it) && fails(&it))
    };

    let mut lines: Vec<String> = scenario.to_string().lines().map(str::to_owned).collect();
    loop {
        let before = lines.clone();
        lines = world::cut_down(&lines, &mut holds);
        for index in 0..lines.len() {
            let mut word = 1;
            while let Some(simpler) = simplify(&lines[index], word) {
                let is_kept = |line: &String| {
                    holds(
                        &[
                            &lines[..index],
                            std::slice::from_ref(line),
                            &lines[index + 1..],
                        ]
                        .concat(),
                    )
                };
                match simpler.into_iter().find(is_kept) {
                    Some(line) => lines[index] = line,
                    None => word += 1,
                }
            }
        }

        if lines == before {
            return lines.join("\n").parse().expect("it has been parsed before");
        }
    }
}

/// Returns the variants of a line in which the word at `index` is removed or reduced; `None` if the line has
/// no such word.
fn simplify(line: &str, index: usize) -> Option<Vec<String>> {
    let words: Vec<&str> = line.split(' ').collect();
    let number = |text: &str| text.parse::<f64>().map_or(0, |it| it as u64);
    let smaller = match (words[0], words.get(index)?.split_once('=')) {
        ("end", _) => {
            let end = number(words[index].trim_end_matches('s'));
            vec![
                format!("{}s", end / 2),
                format!("{}s", end.saturating_sub(30)),
            ]
        }
        (_, Some(("count", count))) => {
            let fewer = [number(count) / 2, number(count) * 7 / 8]
                .into_iter()
                .filter(|it| *it > 0);
            fewer.map(|it| format!("count={it}")).collect()
        }
        (_, Some(_)) => vec![String::new()],
        (_, None) => Vec::new(),
    };

    let replace = |word: String| {
        let words = [&words[..index], &[&word], &words[index + 1..]].concat();
        words
            .join(" ")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    Some(smaller.into_iter().map(replace).collect())
}

/// Whether a scenario is one that a user could set up.
fn is_runnable(scenario: &Scenario) -> bool {
    let sites = scenario.nodes.iter().map(|it| &it.site);
    let sites = sites.chain(scenario.targets.iter().map(|it| &it.site));
    let mut sites = sites.chain(scenario.sinks.iter().map(|it| &it.site));
    let is_valid =
        |it: &crate::scenario::Target| crate::definition(&"target".into(), it, 0).check().is_ok();
    let has_zone = |zone: &str| scenario.nodes.iter().any(|it| it.zone == zone);
    let has_zones = |it: &crate::scenario::Target| {
        it.from.iter().all(has_zone) && (it.each.is_none() || !has_zone(""))
    };
    sites.all(|name| name.is_empty() || scenario.sites.iter().any(|it| it.name == *name))
        && scenario
            .targets
            .iter()
            .all(|it| is_valid(it) && has_zones(it))
        && !scenario.nodes.is_empty()
        && scenario.end >= Duration::from_secs(1)
}
