//! Checks `txn-list-append`: the transactions must be strictly serializable.
//!
//! The method is Elle's (Kingsbury and Alvaro 2020). Append-only lists reveal the order of their
//! appends, so reads reveal dependencies between transactions. A cycle of dependencies is a
//! violation. No search is needed.

use std::collections::{BTreeMap, BTreeSet};

use base::Time;
use serde_json::{Value, json};

use crate::check::some;
use crate::lab::{History, Operation, Outcome, Request, Step};

/// A transaction that has happened, or may have.
struct Transaction<'a> {
    operation: &'a Operation,
    steps: &'a [Step],
    /// The lists that its steps read; none if it was not answered.
    reads: Vec<(u64, Vec<u64>)>,
    is_answered: bool,
}

/// Why one transaction must come before another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Why {
    /// It appended before the other did.
    AppendedBefore(u64),
    /// The other read what it appended.
    WasRead(u64),
    /// It did not see what the other appended.
    DidNotSee(u64),
    /// It was over when the other began.
    WasOver,
}

/// The transactions can have happened one after the other.
pub(crate) fn check(history: &History) -> Result<String, String> {
    let transactions = read(history)?;
    let orders = orders(&transactions)?;
    let authors = authors(&transactions);
    let mut reasons = Reasons::new(transactions.len());

    for (key, order) in &orders {
        let by = |element: &u64| authors[&(*key, *element)];
        for pair in order.windows(2) {
            reasons.add(by(&pair[0]), by(&pair[1]), Why::AppendedBefore(*key));
        }

        let shown: BTreeSet<&u64> = order.iter().collect();
        // Acknowledged, but never seen: it comes after all that was.
        let unseen = authors.iter().filter(|((of, element), author)| {
            of == key && !shown.contains(element) && transactions[**author].is_answered
        });
        let unseen: Vec<usize> = unseen.map(|(_, author)| *author).collect();

        for (at, transaction) in transactions.iter().enumerate() {
            for (_, list) in transaction.reads.iter().filter(|(of, _)| of == key) {
                if let Some(last) = list.last() {
                    reasons.add(by(last), at, Why::WasRead(*key));
                }
                let next = order.get(list.len()).map(&by);
                for next in next.into_iter().chain(unseen.iter().copied()) {
                    reasons.add(at, next, Why::DidNotSee(*key));
                }
            }
        }
    }
    reasons.add_time(&transactions);

    match reasons.cycle() {
        None => Ok(format!(
            "{} transactions on {} lists have an order",
            transactions.len(),
            orders.len()
        )),
        Some(cycle) => {
            let reasons = cycle.iter().map(|(from, why)| {
                let Operation { node, invoked, .. } = transactions[*from].operation;
                format!("n{node}'s of {invoked} s {why}")
            });
            let reasons: Vec<String> = reasons.collect();
            Err(format!(
                "each of these came before the next, and the last before the first: {}",
                reasons.join("; ")
            ))
        }
    }
}

impl std::fmt::Display for Why {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AppendedBefore(key) => write!(f, "appended to {key} before"),
            Self::WasRead(key) => write!(f, "appended to {key} what was read by"),
            Self::DidNotSee(key) => write!(f, "did not see in {key} what was appended by"),
            Self::WasOver => write!(f, "was over before"),
        }
    }
}

/// All transactions that were not refused. Each response must match its request.
fn read(history: &History) -> Result<Vec<Transaction<'_>>, String> {
    let mut transactions = Vec::new();
    for operation in &history.operations {
        let Request::Transact(steps) = &operation.request else {
            continue;
        };
        let (reads, is_answered) = match &operation.outcome {
            Outcome::Refused(..) => continue,
            Outcome::Open(_) => (Vec::new(), false),
            Outcome::Done(answer) => (reads(steps, answer)?, true),
        };
        transactions.push(Transaction {
            operation,
            steps,
            reads,
            is_answered,
        });
    }
    Ok(transactions)
}

/// What the steps have read of others' lists, without what the transaction itself had appended by then.
fn reads(steps: &[Step], answer: &Value) -> Result<Vec<(u64, Vec<u64>)>, String> {
    let mut reads: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut own: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let wrong = |why: &str| Err(format!("{why}: {answer}"));
    if answer.as_array().map(Vec::len) != Some(steps.len()) {
        return wrong("an answer has other steps than its transaction");
    }

    for (at, step) in steps.iter().enumerate() {
        let result = &answer[at];
        let (key, list) = match step {
            Step::Append(key, value) => {
                if *result != json!(["append", key, value]) {
                    return wrong("an answer has other steps than its transaction");
                }
                own.entry(*key).or_default().push(*value);
                continue;
            }
            Step::Read(key) => (*key, &result[2]),
        };

        let list: Option<Vec<u64>> = match list {
            Value::Null => Some(Vec::new()),
            list => list
                .as_array()
                .and_then(|list| list.iter().map(Value::as_u64).collect()),
        };
        let Some(list) = list.filter(|_| result[0] == "r" && result[1] == key) else {
            return wrong("an answer has other steps than its transaction");
        };

        let mine = own.get(&key).map_or(&[][..], |mine| mine);
        let Some(before) = list.strip_suffix(mine) else {
            return wrong("a transaction did not read what it had appended");
        };
        if reads
            .insert(key, before.to_vec())
            .is_some_and(|read| read != before)
        {
            return wrong("a transaction read two states of one list");
        }
    }
    Ok(reads.into_iter().collect())
}

/// The transaction that appended each value. Values are unique.
fn authors(transactions: &[Transaction<'_>]) -> BTreeMap<(u64, u64), usize> {
    let mut authors = BTreeMap::new();
    for (at, transaction) in transactions.iter().enumerate() {
        for step in transaction.steps {
            if let Step::Append(key, value) = step {
                authors.insert((*key, *value), at);
            }
        }
    }
    authors
}

/// The longest observed state of each list. All others must be prefixes of it, and contain only
/// appended values.
fn orders(transactions: &[Transaction<'_>]) -> Result<BTreeMap<u64, Vec<u64>>, String> {
    let authors = authors(transactions);
    let mut orders: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for (key, list) in transactions.iter().flat_map(|t| &t.reads) {
        let longest = orders.entry(*key).or_default();
        let (short, long) = if list.len() > longest.len() {
            (&*longest, list)
        } else {
            (list, &*longest)
        };
        if !long.starts_with(short) {
            return Err(format!("list {key} was {short:?} and {long:?}"));
        }
        *longest = long.clone();
    }

    let mut wrong = Vec::new();
    for (key, order) in &orders {
        let mut seen = BTreeSet::new();
        for element in order {
            if !authors.contains_key(&(*key, *element)) {
                wrong.push(format!(
                    "list {key} has {element}, which was never appended"
                ));
            }
            if !seen.insert(element) {
                wrong.push(format!("list {key} has {element} twice"));
            }
        }
    }

    if wrong.is_empty() {
        return Ok(orders);
    }
    Err(some(&wrong))
}

/// The dependency graph. It also has vertices for points in time, so that real-time order needs no
/// edge for each pair of transactions.
struct Reasons {
    transactions: usize,
    after: Vec<Vec<(usize, Why)>>,
}

impl Reasons {
    fn new(transactions: usize) -> Self {
        let after = vec![Vec::new(); transactions];
        Self {
            transactions,
            after,
        }
    }

    fn add(&mut self, before: usize, after: usize, why: Why) {
        if before != after {
            self.after[before].push((after, why));
        }
    }

    /// A completed transaction precedes all that were invoked later.
    fn add_time(&mut self, transactions: &[Transaction<'_>]) {
        let answered = transactions.iter().enumerate();
        let mut ends: Vec<(Time, usize)> = answered
            .filter(|(_, transaction)| transaction.is_answered)
            .map(|(at, transaction)| (transaction.operation.completed, at))
            .collect();
        ends.sort_unstable();
        let first = self.after.len();
        self.after.resize(first + ends.len(), Vec::new());
        for (nth, (_, at)) in ends.iter().enumerate() {
            self.add(*at, first + nth, Why::WasOver);
            if nth > 0 {
                self.add(first + nth - 1, first + nth, Why::WasOver);
            }
        }
        for (at, transaction) in transactions.iter().enumerate() {
            let over = ends.partition_point(|(end, _)| *end < transaction.operation.invoked);
            if let Some(last) = over.checked_sub(1) {
                self.add(first + last, at, Why::WasOver);
            }
        }
    }

    /// A cycle, if there is one: its transactions, and why each precedes the next.
    fn cycle(&self) -> Option<Vec<(usize, Why)>> {
        // Whether a vertex is finished, or else its position on the current path.
        let mut left = vec![false; self.after.len()];
        let mut place: Vec<Option<usize>> = vec![None; self.after.len()];
        for start in 0..self.after.len() {
            if left[start] {
                continue;
            }

            // The current path, with the next edge to try at each vertex.
            let mut way = vec![(start, 0)];
            place[start] = Some(0);
            while let Some((at, next)) = way.last_mut() {
                let Some((to, _)) = self.after[*at].get(*next) else {
                    left[*at] = true;
                    place[*at] = None;
                    way.pop();
                    continue;
                };
                *next += 1;

                if let Some(begin) = place[*to] {
                    let cycle = way[begin..].iter();
                    let cycle = cycle.map(|(at, next)| (*at, self.after[*at][next - 1].1));
                    return Some(cycle.filter(|(at, _)| *at < self.transactions).collect());
                }
                if !left[*to] {
                    place[*to] = Some(way.len());
                    way.push((*to, 0));
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Code;
    use crate::check::made::history;

    use Step::{Append, Read};

    /// A transaction with these times, whose reads return these lists.
    fn done(invoked: u64, completed: u64, steps: &[Step], lists: &[&[u64]]) -> Operation {
        let mut lists = lists.iter();
        let result = steps.iter().map(|step| match step {
            Read(key) => match lists.next().expect("a list for each read") {
                [] => json!(["r", key, null]),
                list => json!(["r", key, list]),
            },
            Append(..) => step.encode(),
        });
        let outcome = Outcome::Done(result.collect());
        operation(invoked, completed, steps, outcome)
    }

    fn operation(invoked: u64, completed: u64, steps: &[Step], outcome: Outcome) -> Operation {
        Operation {
            node: 0,
            request: Request::Transact(steps.to_vec()),
            is_final: false,
            invoked: Time(invoked),
            completed: Time(completed),
            outcome,
        }
    }

    fn violation(operations: Vec<Operation>) -> String {
        check(&history(operations)).unwrap_err()
    }

    #[test]
    fn transactions_that_have_an_order_pass_though_none_waits_for_another() {
        let all = vec![
            done(0, 90, &[Append(1, 10), Append(2, 20)], &[]),
            done(
                0,
                90,
                &[Read(1), Append(1, 11), Read(1)],
                &[&[10], &[10, 11]],
            ),
            done(0, 90, &[Read(2), Read(1)], &[&[], &[]]),
            done(100, 110, &[Read(1), Read(2)], &[&[10, 11], &[20]]),
        ];
        let details = check(&history(all)).unwrap();
        assert_eq!(details, "4 transactions on 2 lists have an order");
    }

    #[test]
    fn half_a_transaction_that_is_seen_is_a_cycle() {
        let details = violation(vec![
            done(0, 90, &[Append(1, 10), Append(2, 20)], &[]),
            done(0, 90, &[Read(1), Read(2)], &[&[10], &[]]),
        ]);
        assert!(details.contains("did not see in 2"), "{details}");
        assert!(
            details.contains("appended to 1 what was read by"),
            "{details}"
        );
    }

    #[test]
    fn a_state_between_two_appends_of_one_transaction_is_a_cycle() {
        let details = violation(vec![
            done(0, 90, &[Append(1, 10), Append(1, 11)], &[]),
            done(0, 90, &[Read(1)], &[&[10]]),
            done(0, 90, &[Read(1)], &[&[10, 11]]),
        ]);
        assert!(details.contains("did not see in 1"), "{details}");
    }

    #[test]
    fn two_that_each_miss_what_the_other_appends_are_a_cycle() {
        let details = violation(vec![
            done(0, 90, &[Read(1), Append(2, 20)], &[&[]]),
            done(0, 90, &[Read(2), Append(1, 10)], &[&[]]),
            done(100, 110, &[Read(1), Read(2)], &[&[10], &[20]]),
        ]);
        assert_eq!(details.matches("did not see").count(), 2, "{details}");
    }

    #[test]
    fn an_acknowledged_append_that_a_later_read_misses_is_a_cycle_in_time() {
        let reads = |invoked| {
            vec![
                done(0, 10, &[Append(1, 10)], &[]),
                done(invoked, 30, &[Read(1)], &[&[]]),
            ]
        };
        let details = violation(reads(20));
        assert!(details.contains("was over before"), "{details}");
        assert!(check(&history(reads(5))).is_ok(), "at the same time");
    }

    #[test]
    fn an_append_that_is_lost_under_another_is_found() {
        // Both read the empty list, and the second write replaced the first.
        let details = violation(vec![
            done(0, 90, &[Read(1), Append(1, 10)], &[&[]]),
            done(0, 90, &[Read(1), Append(1, 11)], &[&[]]),
            done(100, 110, &[Read(1)], &[&[11]]),
        ]);
        assert!(details.contains("came before"), "{details}");
    }

    #[test]
    fn lists_that_contradict_each_other_or_show_what_never_was_are_named() {
        let appends = || done(0, 90, &[Append(1, 10), Append(1, 11)], &[]);
        let reads = |list: &[u64]| done(0, 90, &[Read(1)], &[list]);
        let refused = Outcome::Refused(Code::ABORT, String::new());
        for (all, why) in [
            (
                vec![appends(), reads(&[10, 11]), reads(&[11])],
                "was [11] and [10, 11]",
            ),
            (vec![appends(), reads(&[10, 10])], "has 10 twice"),
            (
                vec![appends(), reads(&[12])],
                "has 12, which was never appended",
            ),
            (
                vec![operation(0, 90, &[Append(1, 13)], refused), reads(&[13])],
                "has 13, which was never appended",
            ),
        ] {
            let details = violation(all);
            assert!(details.contains(why), "{details}");
        }
    }

    #[test]
    fn a_transaction_must_see_its_own_appends_and_one_state_of_each_list() {
        let others = done(0, 90, &[Append(1, 10)], &[]);
        let blind = done(0, 90, &[Append(1, 11), Read(1)], &[&[10]]);
        let violation_of = |one: Operation| violation(vec![others.clone(), one]);
        assert!(violation_of(blind).contains("did not read what it had appended"));
        let two = done(0, 90, &[Read(1), Read(1)], &[&[], &[10]]);
        assert!(violation_of(two).contains("read two states of one list"));
        let short = operation(0, 90, &[Read(1)], Outcome::Done(json!([])));
        assert!(violation_of(short).contains("other steps"));
    }

    #[test]
    fn what_was_never_answered_may_have_happened_or_not() {
        let open = || operation(0, 5_000, &[Append(1, 10)], Outcome::Open(String::new()));
        for list in [&[][..], &[10]] {
            let reads = done(100, 110, &[Read(1)], &[list]);
            assert!(check(&history(vec![open(), reads])).is_ok(), "{list:?}");
        }
    }
}
