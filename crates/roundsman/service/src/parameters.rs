//! Strict query string parsing. An unknown parameter is rejected with a suggestion.

use config_reader::message;
use health::Audience;
use url::form_urlencoded;

use crate::error::Error;

/// Reserved parameters that are not implemented yet.
const RESERVED: [&str; 1] = ["consistency"];

/// The parameters of a request, decoded, in the order in which they were given.
#[derive(Clone, Debug, Default)]
pub struct Parameters(Vec<(String, String)>, Audience);

impl Parameters {
    /// Decodes a query string that a visitor has sent.
    pub fn read(text: &str) -> Self {
        Self(
            form_urlencoded::parse(text.as_bytes())
                .into_owned()
                .collect(),
            Audience::Visitor,
        )
    }

    /// The same parameters, as sent by `audience`.
    pub fn by(self, audience: Audience) -> Self {
        Self(self.0, audience)
    }

    /// Who sent the query. A search must not match text that its sender cannot read.
    pub const fn audience(&self) -> Audience {
        self.1
    }

    /// Rejects unknown parameters, and repeated ones that are not in `repeatable`.
    pub fn allow(&self, known: &[&str], repeatable: &[&str]) -> Result<(), Error> {
        for (at, (key, _)) in self.0.iter().enumerate() {
            if repeatable.contains(&key.as_str()) {
                continue;
            }
            if !known.contains(&key.as_str()) {
                return Err(unknown(key, known, repeatable));
            }
            if self.0[..at].iter().any(|(earlier, _)| earlier == key) {
                return Err(Error::malformed(format!("'{key}' is given twice")));
            }
        }
        Ok(())
    }

    /// A copy without the parameters that are not in `keys`.
    pub fn only(&self, keys: &[&str]) -> Self {
        let kept = self
            .0
            .iter()
            .filter(|(key, _)| keys.contains(&key.as_str()));
        Self(kept.cloned().collect(), self.1)
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(key, _)| key.as_str())
    }

    /// The value of `key`; an empty one counts as not given, as forms send it.
    pub fn get<'a>(&'a self, key: &'a str) -> Option<&'a str> {
        self.all(key).next()
    }

    /// All values of `key` that are not empty.
    pub fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(k, value)| k == key && !value.is_empty())
            .map(|(_, value)| value.as_str())
    }

    /// Parses the value of `key`, if it is given. `expected` describes the valid values.
    pub fn parse<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let invalid = |text| Error::malformed(format!("'{key}' must be {expected}, not '{text}'"));
        let parse = |text| parse(text).ok_or_else(|| invalid(text));
        self.get(key).map(parse).transpose()
    }

    /// `true` or `false`; `otherwise` when not given.
    pub fn flag(&self, key: &str, otherwise: bool) -> Result<bool, Error> {
        let flag = self.parse(key, "'true' or 'false'", |text| match text {
            "true" | "1" => Some(true),
            "false" | "0" => Some(false),
            _ => None,
        })?;
        Ok(flag.unwrap_or(otherwise))
    }
}

fn unknown(key: &str, known: &[&str], repeatable: &[&str]) -> Error {
    if RESERVED.contains(&key) {
        return Error::malformed(format!("'{key}' is not in this version"));
    }
    let all = || known.iter().chain(repeatable).copied();
    let nearest = all().max_by(|a, b| {
        let a = strsim::jaro_winkler(key, a);
        let b = strsim::jaro_winkler(key, b);
        a.total_cmp(&b)
    });
    Error::malformed(match nearest {
        None => message!("unknown parameter '{key}'").with_advice("this route takes no parameters"),
        Some(near) => {
            message!("unknown parameter '{key}'").with_advice(format!("did you mean '{near}'?"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> String {
        let error = Parameters::read(text)
            .allow(&["state", "limit"], &["label"])
            .expect_err("refused");
        format!("{error:?}")
    }

    #[test]
    fn an_unknown_parameter_is_refused_with_the_nearest_known_one() {
        assert!(refusal("stat=up").contains("did you mean 'state'"));
        assert!(refusal("lable=a").contains("did you mean 'label'"));
    }

    #[test]
    fn a_parameter_of_a_later_version_is_named_as_such() {
        assert!(refusal("consistency=a").contains("'consistency' is not in this version"));
    }

    #[test]
    fn only_repeatable_parameters_may_be_given_twice() {
        assert!(refusal("state=up&state=down").contains("given twice"));
        let query = Parameters::read("label=a%3D1&label=b%3D2&state=");
        assert!(query.allow(&["state"], &["label"]).is_ok());
        assert_eq!(query.all("label").collect::<Vec<_>>(), ["a=1", "b=2"]);
        assert_eq!(query.get("state"), None);
    }
}
