//! Parses a config without the service's environment variables and secret files.

use std::path::Path;

use config_reader::stand_in::{Input, PREFIX, StandIns, Unchecked};
use config_reader::{ConfigError, Decoder, Env};
use transport::Address;

use crate::load::borrowed;
use crate::load::builder::parse_with;
use crate::{Config, read};

/// A config that is valid for some values of the inputs that were not read.
#[derive(Debug)]
pub struct PartialConfig {
    /// The config, with stand-ins for those inputs. A node must not run with it.
    pub config: Config,
    /// The variables and files that were not read.
    pub unchecked: Vec<Unchecked>,
}

/// Validates a file or directory. It reads no variables and, except for `probe_modules` if that
/// file exists, no other files.
pub fn load_without_secrets(path: &Path) -> Result<PartialConfig, Vec<ConfigError>> {
    let files = read(path)?;
    let mut loaded = PartialConfig::parse(&files, &|_| None, &exists)?;
    crate::load::directory::report_skipped(path, &files, &mut loaded.config.without_effect);
    Ok(loaded)
}

/// Like [`load_without_secrets`], for `text`, which errors refer to as `file`.
pub fn parse_without_secrets(file: &str, text: &str) -> Result<PartialConfig, Vec<ConfigError>> {
    PartialConfig::parse(&[(file.to_owned(), text.to_owned())], &|_| None, &exists)
}

fn exists(path: &str) -> bool {
    Path::new(path).exists()
}

impl PartialConfig {
    /// Parses `files`, given as names and texts, with stand-ins for the variables that `env` lacks.
    /// The only file that it may open is that of `probe_modules`, if `reads_modules` allows it.
    pub fn parse(
        files: &[(String, String)],
        env: Env<'_>,
        reads_modules: &dyn Fn(&str) -> bool,
    ) -> Result<Self, Vec<ConfigError>> {
        let files = borrowed(files);
        let (mut config, unchecked) = StandIns::search(|stand_ins| {
            let decoder = Decoder::with_stand_ins(env, Some(stand_ins));
            parse_with(&files, decoder, &|| {}, reads_modules)
        })?;
        // An unknown host may be a loopback address, which needs no cluster key.
        let listen = &mut config.cluster.listen;
        if let Some(address) = listen.take_if(|it| it.to_string().contains(PREFIX)) {
            *listen = Address::parse_listen(&format!("127.0.0.1:{}", address.port())).ok();
        }
        Ok(Self { config, unchecked })
    }

    /// The variables whose stand-ins are part of the names, labels, schedules or other typed values
    /// of `sections`.
    pub fn stand_ins_in<'a>(&'a self, sections: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.config.outline.variables(sections).filter(|name| {
            let mut inputs = self.unchecked.iter().map(|it| &it.input);
            inputs.any(|input| matches!(input, Input::Variable(it) if it == name))
        })
    }

    /// The result of [`Config::warnings`], or `None` if it would describe stand-ins.
    #[must_use]
    pub fn warnings(&self, now: base::Wall) -> Option<Vec<String>> {
        let sinks = self.config.alerting.sinks.iter();
        let mut matchers = sinks.flat_map(|it| &it.sink.of);
        let is_affected = matchers.any(|it| it.value.replace('\\', "").contains(PREFIX))
            || self
                .stand_ins_in(&[
                    "targets",
                    "maintenance",
                    "status_page",
                    "status_pages",
                    "metrics",
                ])
                .count()
                > 0;
        (!is_affected).then(|| self.config.warnings(now))
    }
}
