//! Parses a config without its environment, by substituting stand-ins for unknown variables.
//!
//! The required form of a value is known only to its parser, so [`StandIns::search`] tries values
//! of several forms. An error remains only if no stand-in removes it. Files are not opened.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;

use crate::expand::{ExpandError, Piece, Pieces, expand};
use crate::{Check, ConfigError, Env, Message, Position};

/// The start of a stand-in for arbitrary text. The name of the variable follows.
pub const PREFIX: &str = "unknown-";

/// The forms of stand-ins, most common first. `#` is replaced with text that is unique to the
/// variable, so that different variables do not produce duplicate names.
#[rustfmt::skip]
const FORMS: [&str; 31] = [
    "#", "https://#.example/#", "1", "127.0.0.1:443", "10s", "200", "https://#.example",
    "#@#.example", "wss://#.example", "http://#.example:443", "127.0.0.1", "0 0 * * *", "UTC",
    "#.json", "A", "00", "$.x", "::1", "0.0.0.0", "32", "599", "s", ":443", "", "#.example",
    "https", "wss", "http", "postgres://#@#.example", "require", "mysql://#@#.example",
];
/// The maximum number of enumerated values whose alternatives are tried, one parse for each.
const ENUMERATED_MAX: usize = 32;

/// An input of the config that was not read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Input {
    /// The name of a variable that has no default.
    Variable(String),
    /// An unexpanded path.
    File(String),
}

impl fmt::Display for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(name) => write!(f, "environment variable {name}"),
            Self::File(path) => write!(f, "file '{}'", path.escape_debug()),
        }
    }
}

/// An input that was not read, and its first use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unchecked {
    pub file: Arc<str>,
    pub at: Position,
    /// The variable or file.
    pub input: Input,
}

impl fmt::Display for Unchecked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: not checked: {}", self.file, self.at, self.input)
    }
}

/// A key and its unexpanded value. Equal values have the same stand-in, as they would at run time.
type Use = (Box<str>, Box<str>);

#[derive(Debug, Default)]
struct Choice {
    index: usize,
    /// The number of alternatives of an enumerated value; otherwise 0.
    alternatives: usize,
    is_rejected: bool,
    is_exhausted: bool,
}

#[derive(Debug, Default)]
pub struct StandIns(RefCell<State>);

#[derive(Debug, Default)]
struct State {
    choices: BTreeMap<Use, Choice>,
    file: Arc<str>,
    /// The values of the current file that contain stand-ins.
    uses: HashMap<(u32, u32), Use>,
    unchecked: BTreeMap<Input, (Arc<str>, Position)>,
}

impl StandIns {
    /// Calls `parse` with different stand-ins until the errors no longer depend on them.
    pub fn search<T>(
        parse: impl Fn(&Self) -> Result<T, Vec<ConfigError>>,
    ) -> Result<(T, Vec<Unchecked>), Vec<ConfigError>> {
        let this = Self::default();
        let settle = || loop {
            this.0.borrow_mut().unchecked.clear();
            let result = parse(&this);
            if !this.replace_rejected() {
                return result;
            }
        };

        let mut best = settle();

        // An enumerated value can cause errors at other keys, such as `transport` at `tls`.
        for (id, index) in this.alternatives() {
            let Err(errors) = &best else { break };
            let previous = this.choose(&id, index);
            let result = settle();
            let is_better = result.as_ref().err().is_none_or(|new| {
                new.len() < errors.len() && new.iter().all(|error| errors.contains(error))
            });
            if is_better {
                best = result;
            } else {
                this.choose(&id, previous);
            }
        }

        let unchecked = this.0.into_inner().unchecked.into_iter();
        let unchecked = unchecked.map(|(input, (file, at))| Unchecked { file, at, input });
        let mut unchecked: Vec<Unchecked> = unchecked.collect();
        unchecked.sort();
        Ok((best?, unchecked))
    }

    /// Sets the file to which later positions refer.
    pub fn enter(&self, file: &str) {
        let mut state = self.0.borrow_mut();
        state.file = file.into();
        state.uses.clear();
    }

    /// Moves every rejected value to its next stand-in. Returns whether there was one.
    fn replace_rejected(&self) -> bool {
        let mut state = self.0.borrow_mut();
        let mut has_changed = false;
        for choice in state.choices.values_mut() {
            if std::mem::take(&mut choice.is_rejected) && !choice.is_exhausted {
                choice.index += 1;
                has_changed = true;
            }
        }
        has_changed
    }

    fn alternatives(&self) -> Vec<(Use, usize)> {
        let state = self.0.borrow();
        let enumerated = state.choices.iter().filter(|(_, it)| it.alternatives > 1);
        let enumerated = enumerated.take(ENUMERATED_MAX);
        enumerated
            .flat_map(|(id, it)| (it.index + 1..it.alternatives).map(|index| (id.clone(), index)))
            .collect()
    }

    /// Selects a stand-in and returns the previous one.
    fn choose(&self, id: &Use, index: usize) -> usize {
        let mut state = self.0.borrow_mut();
        let choice = state.choices.entry(id.clone()).or_default();
        std::mem::replace(&mut choice.index, index)
    }

    pub(crate) fn note(&self, at: Position, input: Input) {
        let mut state = self.0.borrow_mut();
        let file = Arc::clone(&state.file);
        state.unchecked.entry(input).or_insert((file, at));
    }

    /// Records the unknown variables of `written`. Returns whether there are any.
    pub(crate) fn note_variables(&self, at: Position, written: &str, env: Env<'_>) -> bool {
        let names = unknown(written, env);
        for name in &names {
            self.note(at, Input::Variable((*name).to_owned()));
        }
        !names.is_empty()
    }

    /// The current expansion of a typed value. `names` lists the values of an enumeration.
    pub(crate) fn value(
        &self,
        at: Position,
        (key, written): (&str, &str),
        names: &[&str],
        env: Env<'_>,
    ) -> Result<String, ExpandError> {
        let mut state = self.0.borrow_mut();
        let id: Use = (key.into(), written.into());
        state.uses.insert((at.line, at.column), id.clone());
        let choice = state.choices.entry(id).or_default();

        // A syntax error does not depend on the stand-in.
        let first = fill(written, env, "#", None).inspect_err(|_| choice.is_exhausted = true)?;
        let names = matching(written, names);
        choice.alternatives = names.len();

        let nth = |index| {
            if names.is_empty() {
                expansions(key, written, env).nth(index)
            } else {
                names.get(index).map(|name: &&str| (*name).to_owned())
            }
        };
        Ok(nth(choice.index).unwrap_or_else(|| {
            (choice.index, choice.is_exhausted) = (0, true);
            nth(0).unwrap_or(first)
        }))
    }

    /// Records an error at `at`. Returns whether the error may result from a stand-in alone.
    pub(crate) fn reject(&self, at: Position) -> bool {
        let state = &mut *self.0.borrow_mut();
        let Some(id @ (key, written)) = state.uses.get(&(at.line, at.column)) else {
            return false;
        };
        if let Some(choice) = state.choices.get_mut(id) {
            choice.is_rejected = true;
        }
        // Equal names are duplicates for any value. No stand-in completes `Europe/${CITY}`.
        &**key != "name" && is_only_variables(written) || &**key == "zone" && written.contains('/')
    }
}

/// The variables of `written` that have neither a value nor a default.
fn unknown<'w>(written: &'w str, env: Env<'_>) -> Vec<&'w str> {
    let names = Pieces(written).filter_map(|piece| match piece {
        Ok(Piece::Variable {
            name,
            default: None,
        }) if env(name).is_none() => Some(name),
        _ => None,
    });
    names.collect()
}

fn is_only_variables(written: &str) -> bool {
    Pieces(written).all(|piece| matches!(piece, Ok(Piece::Variable { .. })))
}

/// The names that agree with the literal start and end of `written`.
fn matching<'n>(written: &str, names: &[&'n str]) -> Vec<&'n str> {
    let written = written.to_ascii_lowercase();
    let start = written.split("${").next().unwrap_or_default();
    let end = written.rsplit('}').next().unwrap_or_default();
    let agrees = |name: &&str| {
        let name = name.to_ascii_lowercase();
        name.starts_with(start) && name.ends_with(end)
    };
    names.iter().copied().filter(agrees).collect()
}

/// Expands `written`, with `form` for the first unknown variable and `rest` for the others.
pub(crate) fn fill(
    written: &str,
    env: Env<'_>,
    form: &str,
    rest: Option<&str>,
) -> Result<String, ExpandError> {
    let mut text = String::new();
    let mut end = None;
    for piece in Pieces(written) {
        match piece? {
            Piece::Literal(literal) => text.push_str(literal),
            Piece::Variable {
                name,
                default: Some(default),
            } => {
                text += &env(name)
                    .filter(|it| !it.is_empty())
                    .unwrap_or(default.into())
            }
            Piece::Variable { name, .. } if let Some(value) = env(name) => text += &value,
            Piece::Variable { name, .. } => {
                let form = match end {
                    None => form,
                    // The first of two adjacent variables covers both.
                    Some(end) if end == text.len() => "",
                    Some(_) if text.ends_with(':') => "443",
                    Some(_) => rest.unwrap_or(form),
                };
                let name = name.to_ascii_lowercase().replace('_', "-");
                text += &form.replace('#', &format!("{PREFIX}{name}"));
                end = Some(text.len());
            }
        }
    }
    Ok(text)
}

/// The expansions of `written` with every form of stand-in.
pub(crate) fn expansions<'a>(
    key: &str,
    written: &'a str,
    env: Env<'a>,
) -> impl Iterator<Item = String> + use<'a> {
    // The longest interval and the shortest retry interval and timeout suit any literal.
    let preferred: &[&str] = match key {
        "interval" => &["24h", "86400000", "86400", "1440", "24"],
        "retry_interval" => &["100ms", "0.1", "1", "100"],
        "timeout" => &["1ms", "1", "0.001"],
        _ => &[],
    };
    let same = preferred.iter().chain(&FORMS).map(|form| (*form, None));
    let has_several = unknown(written, env).len() > 1;
    let mixed = FORMS.into_iter().filter(move |_| has_several);
    same.chain(mixed.map(|form| (form, Some("32"))))
        .filter_map(move |(form, rest)| fill(written, env, form, rest).ok())
}

/// Like [`Check::run`], but passes if any stand-in passes.
pub(crate) fn run(check: Check, written: &str, env: Env<'_>) -> Result<usize, Message> {
    if !matches!(expand(written, env), Err(ExpandError::Unknown(_))) {
        return check.run(written, env);
    }
    let with = |text: &str, form| {
        let text = fill(text, env, form, None).map_err(|error| error.to_string())?;
        check.validate(&text)
    };
    let mut results = expansions("", written, env).map(|text| check.validate(&text));
    if let Some(size) = results.find_map(Result::ok) {
        return Ok(size);
    }
    if is_only_variables(written) {
        return Ok(0);
    }
    // With a leading stand-in that is valid by itself, the error describes the literal part.
    let leading = written.split_inclusive('}').next().unwrap_or_default();
    let mut forms = FORMS.into_iter().filter(|_| written.starts_with("${"));
    let form = forms.find(|form| with(leading, *form).is_ok());
    with(written, form.unwrap_or("#"))
}
