//! Corrects clock skew between nodes, using vote requests and their responses.
//!
//! If a response appears before its request, the responder's clock is advanced by the smallest
//! amount that restores the order (a longest path in a graph of differences). Skew below the
//! network delay is not detected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::line::Line;

/// A vote: the requester, the target and the round.
type Vote = (Arc<str>, String, u64);
/// Two lines, the first of which came first: node and time of both.
type Order = ((Arc<str>, u64), (Arc<str>, u64));

/// Corrects the times and returns a description of each correction.
pub(super) fn correct(lines: &mut [Line]) -> Vec<String> {
    if lines.iter().all(|line| line.world_us.is_some()) {
        // The simulator knows the true time. Steps of one moment stay in the order of the log.
        for line in lines.iter_mut() {
            line.at = line.world_us.expect("checked above");
        }
        return Vec::new();
    }

    let orders = orders(lines);
    let mut shifts: BTreeMap<Arc<str>, u64> = BTreeMap::new();
    let nodes: BTreeSet<Arc<str>> = lines.iter().map(|line| Arc::clone(&line.node)).collect();
    let mut is_settled = false;
    for _ in 0..=nodes.len() {
        is_settled = !raise(&orders, &mut shifts);
        if is_settled {
            break;
        }
    }

    for line in lines.iter_mut() {
        line.at += shifts.get(&line.node).copied().unwrap_or(0);
    }

    let mut notes: Vec<String> = shifts
        .iter()
        .map(|(node, shift)| {
            format!(
                "the clock of {node} is moved by +{} ms",
                shift.div_ceil(1_000)
            )
        })
        .collect();
    if !is_settled {
        notes.push(
            "clocks changed during the run: the order between nodes is not certain".to_owned(),
        );
    }
    notes
}

/// Advances each clock that puts a response before its request. Returns whether any changed.
fn raise(orders: &[Order], shifts: &mut BTreeMap<Arc<str>, u64>) -> bool {
    let mut is_moved = false;
    for ((earlier, from), (later, to)) in orders {
        let shift = |node| shifts.get(node).copied().unwrap_or(0);
        let least = from + shift(earlier);
        if to + shift(later) < least {
            shifts.insert(Arc::clone(later), least - to);
            is_moved = true;
        }
    }
    is_moved
}

/// The ordering constraints between lines.
fn orders(lines: &[Line]) -> Vec<Order> {
    let mut requests: BTreeMap<Vote, Vec<u64>> = BTreeMap::new();
    let case = |line: &Line, by: &str| {
        Some((
            Arc::from(by),
            line.text("name")?.to_owned(),
            line.number("case")?,
        ))
    };
    for line in lines {
        if !line.is("vote_requested") {
            continue;
        }
        if let Some(case) = case(line, &line.node) {
            requests.entry(case).or_default().push(line.at);
        }
    }

    let mut orders = Vec::new();
    for line in lines.iter().filter(|line| line.is("vote_sent")) {
        let Some(case) = line.text("to").and_then(|by| case(line, by)) else {
            continue;
        };
        let response = (Arc::clone(&line.node), line.at);
        // Rounds start over after a restart, so a repeated number is ambiguous.
        if let Some([at]) = requests.get(&case).map(Vec::as_slice) {
            orders.push(((Arc::clone(&case.0), *at), response));
        }
    }
    orders
}

#[cfg(test)]
mod tests {
    use super::super::line::tests::line;
    use super::*;

    fn request(node: &str, ms: u64) -> Line {
        line(node, ms, "vote_requested", ",\"name\":\"web\",\"case\":1")
    }

    fn response(node: &str, ms: u64, to: &str) -> Line {
        let fields = format!(",\"name\":\"web\",\"case\":1,\"to\":\"{to}\"");
        line(node, ms, "vote_sent", &fields)
    }

    #[test]
    fn a_response_before_its_request_reveals_a_slow_clock() {
        let mut lines = [
            request("n1", 5_000),
            response("n2", 4_600, "n1"),
            response("n3", 5_100, "n1"),
        ];
        assert_eq!(correct(&mut lines), ["the clock of n2 is moved by +400 ms"]);
        assert_eq!(lines.map(|line| line.at), [5_000_000, 5_000_000, 5_100_000]);
    }

    #[test]
    fn corrections_are_transitive() {
        let mut lines = [
            request("n1", 5_000),
            response("n2", 4_000, "n1"),
            request("n2", 4_000),
            response("n3", 4_500, "n2"),
        ];
        assert_eq!(correct(&mut lines).len(), 2);
        assert_eq!(lines[3].at, 5_000_000);
    }

    #[test]
    fn contradictory_orders_are_reported() {
        let mut lines = [
            request("n1", 5_000),
            response("n2", 4_000, "n1"),
            request("n2", 4_100),
            response("n1", 3_000, "n2"),
        ];
        let notes = correct(&mut lines);
        assert!(
            notes.last().is_some_and(|s| s.contains("not certain")),
            "{notes:?}"
        );
    }

    #[test]
    fn clocks_that_agree_are_left_alone() {
        let mut lines = [
            request("n1", 5_000),
            response("n2", 5_001, "n1"),
            response("n9", 1, "n8"),
        ];
        assert_eq!(correct(&mut lines), Vec::<String>::new());
    }
}
