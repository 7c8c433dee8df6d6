//! Plays the resources: each command reports its use here repeatedly, and is rejected once a higher
//! token has been seen.
//!
//! Does not know about groups, registries or faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use testkit::fixtures::serve_at;
use testkit::network::OBSERVER;

/// The members' command, which uses its resource until it is killed or rejected.
pub(crate) const COMMAND: &str = r#"
exec 3<>"/dev/tcp/$1/$2"
while echo "$$ $REBALANSER_TOKEN $REBALANSER_MEMBER $REBALANSER_RESOURCE" >&3 && read -r reply <&3 && [ "$reply" = yes ]; do :; done
exit 1
"#;

/// A process uses its resource this often.
const EVERY: Duration = Duration::from_millis(100);
/// A resource that has not been used for this long is not served.
const STALE: Duration = Duration::from_millis(600);

/// One use of a resource, as a process reports it.
#[derive(Clone, Debug)]
struct Use {
    pid: u32,
    token: u64,
    member: String,
    at: Instant,
}

impl Use {
    /// Parses `PID TOKEN MEMBER RESOURCE`, and returns the use with its resource.
    fn parse(line: &str) -> Option<(Self, &str)> {
        let mut fields = line.splitn(4, ' ');
        let parsed = Self {
            pid: fields.next()?.parse().ok()?,
            token: fields.next()?.parse().ok()?,
            member: fields.next()?.to_owned(),
            at: Instant::now(),
        };
        Some((parsed, fields.next()?))
    }
}

impl std::fmt::Display for Use {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} (pid {})", self.member, self.pid)
    }
}

/// The record of all uses.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The latest use of each resource with its highest token.
    latest: BTreeMap<String, Use>,
    /// Members that were frozen with their commands. Those resume too late, and are rejected.
    frozen: BTreeSet<String>,
    /// Overlapping uses, and uses with an outdated token.
    pub(crate) violations: Vec<String>,
    pub(crate) uses: u64,
    /// The number of uses that were rejected for an outdated token.
    pub(crate) refused: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Checker {
    ledger: Arc<Mutex<Ledger>>,
    log: Arc<fs::File>,
    pub(crate) port: u16,
}

impl Checker {
    /// Listens until the test ends.
    pub(crate) fn start(log: fs::File) -> Self {
        let mut checker = Self {
            ledger: Arc::default(),
            log: Arc::new(log),
            port: 0,
        };
        let this = checker.clone();
        checker.port = serve_at(&format!("{OBSERVER}:0"), move |user| this.serve(user)).port();
        checker
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        // A failed test has already reported its panic.
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on, an outdated token from this member is not a violation.
    pub(crate) fn allow_stale_uses(&self, member: &str) {
        self.ledger().frozen.insert(member.to_owned());
    }

    fn serve(&self, mut user: TcpStream) {
        let Ok(reader) = user.try_clone() else { return };
        let mut is_first = true;
        for line in BufReader::new(reader).lines().map_while(Result::ok) {
            let mut ledger = self.ledger();
            let known = ledger.violations.len();
            let answer = if ledger.accept(&line, is_first) {
                "yes\n"
            } else {
                "no\n"
            };
            for details in &ledger.violations[known..] {
                let message = "an invariant is violated";
                let fields = serde_json::json!({ "message": message, "invariant": "one user", "details": details });
                write_line(&self.log, &fields);
            }
            drop(ledger);
            is_first = false;
            thread::sleep(EVERY);
            if user.write_all(answer.as_bytes()).is_err() {
                return;
            }
        }
    }
}

impl Ledger {
    /// Records a use, and returns whether the resource accepts it.
    fn accept(&mut self, line: &str, is_first: bool) -> bool {
        let Some((this, resource)) = Use::parse(line) else {
            self.violations.push(format!("malformed line: {line:?}"));
            return false;
        };
        let (pid, token) = (this.pid, this.token);
        if let Some(before) = self.latest.get(resource) {
            let was_frozen = self.frozen.contains(&this.member);
            if token < before.token {
                self.refused += 1;
                if !was_frozen {
                    let verb = if is_first { "began" } else { "went on" };
                    self.violations.push(format!(
                        "{resource}: {this} {verb} with an older token than {before}"
                    ));
                }
                return false;
            }
            let same = pid == before.pid && token == before.token;
            if !same && (token == before.token || is_running(before.pid)) {
                self.violations
                    .push(format!("{resource}: {this} began beside {before}"));
            }
        }
        self.uses += 1;
        self.latest.insert(resource.to_owned(), this);
        true
    }

    /// The resources that are in use now.
    pub(crate) fn served(&self) -> BTreeSet<String> {
        let all = self.latest.iter();
        let fresh = all.filter(|(_, last)| last.at.elapsed() < STALE);
        fresh.map(|(resource, _)| resource.clone()).collect()
    }

    /// How many resources each of these members uses now.
    pub(crate) fn shares(&self, members: &[String]) -> Vec<usize> {
        let uses = |member: &String| {
            let mut all = self.latest.values();
            all.by_ref()
                .filter(|last| last.member == *member && last.at.elapsed() < STALE)
                .count()
        };
        members.iter().map(uses).collect()
    }
}

/// Appends a line as `--log-format json` writes them, the time first.
pub(crate) fn write_line(mut log: &fs::File, fields: &serde_json::Value) {
    let now = format!("{:.6}", jiff::Timestamp::now());
    let line = format!(r#"{{"timestamp":"{now}","level":"WARN","fields":{fields}}}"#);
    let _ = writeln!(log, "{line}");
}

/// Whether a process exists and is neither stopped nor a zombie.
fn is_running(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat
        .rsplit_once(") ")
        .and_then(|(_, rest)| rest.chars().next());
    !matches!(state, None | Some('T' | 't' | 'Z' | 'X'))
}

/// Tests the checker itself.
#[test]
fn an_overlap_and_a_lower_token_are_violations() {
    let mut ledger = Ledger::default();
    let own_pid = std::process::id();
    assert!(ledger.accept(&format!("{own_pid} 5 ann q 1"), true));
    assert!(ledger.accept(&format!("{own_pid} 5 ann q 1"), false));
    assert_eq!(ledger.violations, [""; 0]);
    // The first process still runs when the second starts, and then uses the resource again.
    assert!(ledger.accept("1 6 bob q 1", true));
    assert_eq!(ledger.violations.len(), 1);
    assert!(!ledger.accept(&format!("{own_pid} 5 ann q 1"), false));
    assert_eq!(ledger.violations.len(), 2);
    // A frozen member is rejected without a violation.
    ledger.frozen.insert("ann".to_owned());
    assert!(!ledger.accept(&format!("{own_pid} 5 ann q 1"), false));
    assert_eq!((ledger.violations.len(), ledger.refused), (2, 2));
}
