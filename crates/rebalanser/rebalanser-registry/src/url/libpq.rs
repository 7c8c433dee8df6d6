//! Splits a URL in the form of libpq, PostgreSQL's client library, and finds its login.

/// The variable that provides the password if the URL has none.
pub(crate) const PASSWORD_VARIABLE: &str = "PGPASSWORD";

const DRIVERS: [&str; 7] = [
    "psycopg",
    "psycopg_async",
    "psycopg2",
    "psycopg2cffi",
    "asyncpg",
    "aiopg",
    "pg8000",
];

/// The parts of `postgres://LOGIN@LOCATION?NAME=VALUE&…`, still percent-encoded.
pub(crate) struct Parts<'a> {
    pub(crate) scheme: &'a str,
    pub(crate) login: &'a str,
    /// The hosts and the database.
    pub(crate) location: &'a str,
    query: &'a str,
}

impl<'a> Parts<'a> {
    /// Returns `None` for a URL of another backend.
    pub(crate) fn of(url: &'a str) -> Option<Self> {
        let (scheme, rest) = url.split_once("://")?;
        // SQLAlchemy appends its driver. Any other suffix, such as `+ssl`, may demand something.
        let (name, driver) = scheme.split_once('+').unwrap_or((scheme, DRIVERS[0]));
        if !matches!(name, "postgres" | "postgresql" | "postgis") || !DRIVERS.contains(&driver) {
            return None;
        }
        // A password may contain `?` and `@`, and the value of a parameter may contain `@`.
        let starts_query = |at: &usize| {
            let parameter = rest[at + 1..].split_once('=');
            parameter.is_some_and(|(name, _)| is_name(name))
        };
        let query = rest.match_indices('?').map(|(at, _)| at).find(starts_query);
        let (rest, query) = query.map_or((rest, ""), |at| (&rest[..at], &rest[at + 1..]));
        let (login, location) = rest.rsplit_once('@').unwrap_or(("", rest));
        Some(Self {
            scheme,
            login,
            location,
            query,
        })
    }

    /// The name and value of each parameter. `None` stands for other text, which may be a part of a password.
    pub(crate) fn parameters(&self) -> impl Iterator<Item = Option<(&'a str, &'a str)>> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| pair.split_once('=').filter(|(name, _)| is_name(name)))
    }

    pub(crate) fn has_password(&self) -> bool {
        let in_login = self.login.split_once(':').map(|(_, it)| ("password", it));
        let mut all = self.parameters().flatten().chain(in_login);
        all.any(|(name, value)| name == "password" && !value.is_empty())
    }

    pub(crate) fn without_login(&self) -> String {
        let public = self.parameters().flatten();
        let is_secret = |name: &str| {
            ["password", "secret", "scram_"]
                .iter()
                .any(|it| name.contains(it))
        };
        let public = public.filter(|(name, _)| *name != "user" && !is_secret(name));
        // A `?` in the location starts a malformed query.
        let location = self.location.split('?').next().unwrap_or_default();
        let mut url = format!("{}://{location}", self.scheme);
        for (at, (name, value)) in public.enumerate() {
            url += &format!("{}{name}={value}", if at == 0 { '?' } else { '&' });
        }
        url
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_')
}

#[cfg(test)]
mod tests {
    use crate::{password_variable, without_login};

    #[test]
    fn the_login_is_removed_wherever_it_is() {
        for (url, public) in [
            ("postgres://u:p@s/s?@a,b:1/db", "postgres://a,b:1/db"),
            ("postgres://a/db?password=p@ss&x", "postgres://a/db"),
            ("postgres://a/db?Password=pass", "postgres://a/db"),
            (
                "postgresql://a?user=u&sslrootcert=/a@b&password=p&port=1",
                "postgresql://a?sslrootcert=/a@b&port=1",
            ),
        ] {
            assert_eq!(without_login(url), public);
        }
    }

    #[test]
    fn the_password_variable_applies_only_to_postgres_urls_without_a_password() {
        assert_eq!(password_variable("postgres://u:@a"), Some("PGPASSWORD"));
        for url in ["postgres://u:p@a", "postgres://a?password=p", "etcd://a:1"] {
            assert_eq!(password_variable(url), None, "{url}");
        }
    }
}
