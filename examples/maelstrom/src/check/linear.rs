//! Checks `lin-kv`: the operations on each register must be linearizable.
//!
//! `stateright` looks for the order, one register at a time: a set of registers is linearizable if each of them is.

use std::collections::BTreeMap;

use base::Time;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use crate::Code;
use crate::check::some;
use crate::lab::{History, Operation, Outcome, Request};

/// One register, which is initially absent.
#[derive(Clone, Debug, Default)]
struct Register(Option<u64>);

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Call {
    Get,
    Set(u64),
    Swap(u64, u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Response {
    Value(Option<u64>),
    Done,
    /// The value differs from the one that the swap expects.
    Differs,
    /// The register is absent.
    Missing,
}

impl SequentialSpec for Register {
    type Op = Call;
    type Ret = Response;

    fn invoke(&mut self, call: &Call) -> Response {
        match (call, self.0) {
            (Call::Set(value), _) => {
                self.0 = Some(*value);
                Response::Done
            }
            (_, None) => Response::Missing,
            (Call::Get, value) => Response::Value(value),
            (Call::Swap(from, to), Some(value)) if value == *from => {
                self.0 = Some(*to);
                Response::Done
            }
            (Call::Swap(..), _) => Response::Differs,
        }
    }
}

/// A node, and the number of its client. A client that gets no response is replaced.
type Client = (usize, usize);

/// One operation on one register.
struct Use<'a> {
    operation: &'a Operation,
    client: Client,
    call: Call,
    /// `None` if the outcome is unknown.
    response: Option<Response>,
}

/// Every register is linearizable.
pub(crate) fn check(history: &History) -> Result<String, String> {
    let mut registers: BTreeMap<u64, Vec<Use<'_>>> = BTreeMap::new();
    let mut clients: BTreeMap<usize, (usize, Time)> = BTreeMap::new();
    for operation in &history.operations {
        let (client, last) = clients.entry(operation.node).or_default();
        // Events with equal times have no known order, even if they belong to one client.
        *client += usize::from(operation.invoked == *last);
        *last = operation.completed;

        let (key, call) = match operation.request {
            Request::Get(key) => (key, Call::Get),
            Request::Set(key, value) => (key, Call::Set(value)),
            Request::Swap(key, from, to) => (key, Call::Swap(from, to)),
            _ => continue,
        };
        let response = match &operation.outcome {
            Outcome::Done(value) if call == Call::Get => Some(Response::Value(value.as_u64())),
            Outcome::Done(_) => Some(Response::Done),
            Outcome::Refused(Code::KEY_DOES_NOT_EXIST, _) => Some(Response::Missing),
            Outcome::Refused(Code::PRECONDITION_FAILED, _) => Some(Response::Differs),
            // The operation definitely failed.
            Outcome::Refused(..) => continue,
            Outcome::Open(_) => None,
        };

        registers.entry(key).or_default().push(Use {
            operation,
            client: (operation.node, *client),
            call,
            response,
        });
        *client += usize::from(matches!(operation.outcome, Outcome::Open(_)));
    }

    let broken = |(key, uses): (&u64, &Vec<Use<'_>>)| Some((*key, first_wonder(uses)?));
    let wrong: Vec<String> = registers
        .iter()
        .filter_map(broken)
        .map(|(key, wonder)| format!("register {key}: {wonder}"))
        .collect();
    if wrong.is_empty() {
        let uses: usize = registers.values().map(Vec::len).sum();
        let registers = registers.len();
        return Ok(format!(
            "{uses} operations on {registers} registers have an order"
        ));
    }
    Err(some(&wrong))
}

/// The first answer that no order explains.
fn first_wonder(uses: &[Use<'_>]) -> Option<String> {
    if is_linearizable(uses, usize::MAX) {
        return None;
    }
    let mut answers: Vec<&Use<'_>> = uses.iter().filter(|each| each.response.is_some()).collect();
    answers.sort_by_key(|each| each.operation.completed);
    let enough = (1..=answers.len()).find(|answers| !is_linearizable(uses, *answers))?;
    let Use {
        operation,
        response,
        ..
    } = answers[enough - 1];
    let response = response.as_ref()?;
    Some(format!(
        "no order explains the response of n{} at {} s: {:?} gave {response:?}",
        operation.node, operation.completed, operation.request
    ))
}

/// Whether the history is linearizable up to the response with the number `answers`.
fn is_linearizable(uses: &[Use<'_>], answers: usize) -> bool {
    // An invocation at the time of a response counts as earlier, which permits more orders.
    let mut events: Vec<(Time, bool, usize)> = Vec::new();
    for (at, each) in uses.iter().enumerate() {
        // A read without a response has no effect.
        if each.response.is_none() && each.call == Call::Get {
            continue;
        }
        events.push((each.operation.invoked, false, at));
        if each.response.is_some() {
            events.push((each.operation.completed, true, at));
        }
    }
    events.sort_unstable();

    let mut tester = LinearizabilityTester::new(Register::default());
    let mut responses = 0;
    for (_, is_answer, at) in events {
        let each = &uses[at];
        let taken = match &each.response {
            Some(answer) if is_answer => {
                responses += 1;
                tester.on_return(each.client, answer.clone())
            }
            _ => tester.on_invoke(each.client, each.call.clone()),
        };
        taken.expect("a client has one operation at a time");
        if responses == answers {
            break;
        }
    }
    tester.is_consistent()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::check::made::history;

    /// An operation with these invocation and response times, each on a different node.
    fn timed(all: Vec<(u64, u64, Request, Outcome)>) -> History {
        let operation = |(node, (invoked, completed, request, outcome))| Operation {
            node,
            request,
            is_final: false,
            invoked: Time(invoked),
            completed: Time(completed),
            outcome,
        };
        history(all.into_iter().enumerate().map(operation).collect())
    }

    fn done() -> Outcome {
        Outcome::Done(Value::Null)
    }

    fn read(value: u64) -> Outcome {
        Outcome::Done(json!(value))
    }

    #[test]
    fn a_read_that_misses_an_acknowledged_write_is_named() {
        let reads = |value, invoked| {
            timed(vec![
                (0, 10, Request::Set(1, 5), done()),
                (20, 30, Request::Set(1, 6), done()),
                (invoked, 50, Request::Get(1), read(value)),
            ])
        };
        assert!(check(&reads(6, 40)).is_ok());
        assert!(
            check(&reads(5, 25)).is_ok(),
            "at the same time as the write"
        );
        let error = check(&reads(5, 40)).unwrap_err();
        assert!(error.contains("register 1: no order explains"), "{error}");
        assert!(error.contains("Get(1) gave Value(Some(5))"), "{error}");
    }

    #[test]
    fn a_write_of_unknown_outcome_may_count_at_any_later_time_but_not_come_and_go() {
        let open = || Outcome::Open("no answer".to_owned());
        let reads = |values: [u64; 3]| {
            let reads = values.into_iter().zip([40, 60, 80]);
            let reads = reads.map(|(value, at)| (at, at + 10, Request::Get(1), read(value)));
            let writes = [
                (0, 10, Request::Set(1, 5), done()),
                (20, 5_000, Request::Set(1, 6), open()),
            ];
            timed(writes.into_iter().chain(reads).collect())
        };
        for possible in [[5, 5, 5], [5, 5, 6], [6, 6, 6]] {
            assert!(check(&reads(possible)).is_ok(), "{possible:?}");
        }
        for impossible in [[6, 5, 5], [5, 6, 5], [7, 7, 7]] {
            assert!(check(&reads(impossible)).is_err(), "{impossible:?}");
        }
    }

    #[test]
    fn two_swaps_from_the_same_value_can_t_both_pass() {
        let swaps = |second| {
            timed(vec![
                (0, 10, Request::Set(1, 0), done()),
                (20, 60, Request::Swap(1, 0, 1), done()),
                (20, 60, Request::Swap(1, 0, 2), second),
            ])
        };
        let differs = Outcome::Refused(Code::PRECONDITION_FAILED, String::new());
        assert!(check(&swaps(differs)).is_ok());
        assert!(check(&swaps(done())).is_err());
    }

    #[test]
    fn a_refusal_that_reveals_the_value_must_be_linearizable_too() {
        let after = |code| {
            timed(vec![
                (0, 10, Request::Set(1, 0), done()),
                (
                    20,
                    30,
                    Request::Get(1),
                    Outcome::Refused(code, String::new()),
                ),
            ])
        };
        assert!(check(&after(Code::TEMPORARILY_UNAVAILABLE)).is_ok());
        assert!(check(&after(Code::KEY_DOES_NOT_EXIST)).is_err());
    }
}
