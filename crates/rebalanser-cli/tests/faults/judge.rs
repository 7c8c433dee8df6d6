//! The resources: whoever works on one says so here again and again, and is refused if somebody later has been here.
//!
//! Knows nothing of groups, registries or faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::network::OBSERVER;

/// What works on a resource: it uses it until it is killed or refused.
pub(crate) const COMMAND: &str = r#"
exec 3<>"/dev/tcp/$1/$2"
while echo "$$ $REBALANSER_TOKEN $REBALANSER_MEMBER $REBALANSER_RESOURCE" >&3 && read -r said <&3 && [ "$said" = yes ]; do :; done
exit 1
"#;

/// A process uses its resource this often.
const EVERY: Duration = Duration::from_millis(100);
/// A resource that nobody has used for so long is not served.
const STALE: Duration = Duration::from_millis(600);

/// One use, as a process tells it.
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

/// All that was seen.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The latest use of each resource by whoever has the largest token.
    latest: BTreeMap<String, Use>,
    /// Members that were put to sleep with all that they run. Their processes wake up too late, and are refused.
    asleep: BTreeSet<String>,
    /// What must not be: two at once, or a later process with a smaller token.
    pub(crate) wrong: Vec<String>,
    pub(crate) uses: u64,
    /// Uses by processes that had slept past their time.
    pub(crate) refused: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Judge {
    ledger: Arc<Mutex<Ledger>>,
    log: Arc<fs::File>,
    pub(crate) port: u16,
}

impl Judge {
    /// Listens until the test ends.
    pub(crate) fn start(log: fs::File) -> Self {
        let listener = TcpListener::bind((OBSERVER, 0)).expect("a port");
        let judge = Self {
            ledger: Arc::default(),
            log: Arc::new(log),
            port: listener.local_addr().expect("an address").port(),
        };
        let this = judge.clone();
        thread::spawn(move || {
            for user in listener.incoming().flatten() {
                let judge = this.clone();
                thread::spawn(move || judge.attend(user));
            }
        });
        judge
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        // A test that has failed says why; these threads need not.
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on processes of this member may come too late.
    pub(crate) fn puts_to_sleep(&self, member: &str) {
        self.ledger().asleep.insert(member.to_owned());
    }

    fn attend(&self, mut user: TcpStream) {
        let Ok(said) = user.try_clone() else { return };
        let mut is_first = true;
        for line in BufReader::new(said).lines().map_while(Result::ok) {
            let mut ledger = self.ledger();
            let known = ledger.wrong.len();
            let answer = match ledger.take(&line, is_first) {
                true => "yes\n",
                false => "no\n",
            };
            for how in &ledger.wrong[known..] {
                let message = "a promise is broken";
                let fields =
                    serde_json::json!({ "message": message, "promise": "one user", "how": how });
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
    /// Whether the resource takes this use.
    fn take(&mut self, line: &str, is_first: bool) -> bool {
        let Some((this, resource)) = Use::parse(line) else {
            self.wrong.push(format!("malformed line: {line:?}"));
            return false;
        };
        let (pid, token) = (this.pid, this.token);
        if let Some(before) = self.latest.get(resource) {
            let slept = self.asleep.contains(&this.member);
            if token < before.token {
                self.refused += 1;
                if !slept {
                    let how = if is_first { "began" } else { "went on" };
                    self.wrong.push(format!(
                        "{resource}: {this} {how} with an older token than {before}"
                    ));
                }
                return false;
            }
            let same = pid == before.pid && token == before.token;
            if !same && (token == before.token || runs(before.pid)) {
                self.wrong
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
    let now = humantime::format_rfc3339_micros(std::time::SystemTime::now());
    let line = format!(r#"{{"timestamp":"{now}","level":"WARN","fields":{fields}}}"#);
    let _ = writeln!(log, "{line}");
}

/// Whether a process can do anything: a stopped one can't, and one that has ended can't.
fn runs(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat
        .rsplit_once(") ")
        .and_then(|(_, rest)| rest.chars().next());
    !matches!(state, None | Some('T' | 't' | 'Z' | 'X'))
}

/// The judge must see what it is there for.
#[test]
fn two_at_once_and_a_smaller_token_are_wrong() {
    let mut ledger = Ledger::default();
    let living = std::process::id();
    assert!(ledger.take(&format!("{living} 5 ann q 1"), true));
    assert!(ledger.take(&format!("{living} 5 ann q 1"), false));
    assert_eq!(ledger.wrong, [""; 0]);
    // The first still runs when the second begins, and when it goes on.
    assert!(ledger.take("1 6 bob q 1", true));
    assert_eq!(ledger.wrong.len(), 1);
    assert!(!ledger.take(&format!("{living} 5 ann q 1"), false));
    assert_eq!(ledger.wrong.len(), 2);
    // Who was put to sleep is refused, and nothing else is wrong.
    ledger.asleep.insert("ann".to_owned());
    assert!(!ledger.take(&format!("{living} 5 ann q 1"), false));
    assert_eq!((ledger.wrong.len(), ledger.refused), (2, 2));
}
