//! Where this node's config comes from, and the instructions for changing it.

use std::path::PathBuf;

use config_reader::{Remedy, expand_env};

use super::NodeHandle;

#[derive(Clone, Debug)]
pub enum ConfigSource {
    File(PathBuf),
    /// Without a file. A restart must repeat these flags, which are quoted for a shell.
    Flags(String),
}

impl ConfigSource {
    /// The command that starts this node with a config file. Only administrators may see its paths.
    fn command(&self, is_admin: bool) -> String {
        match self {
            Self::Flags(flags) if is_admin => format!("roundsman run FILE {flags}"),
            Self::Flags(_) | Self::File(_) => "roundsman run FILE".to_owned(),
        }
    }

    /// How to change a setting of this node's file. `None` if a plain "edit it and reload" is all that
    /// the reader may know.
    #[must_use]
    pub fn instructions(&self, is_admin: bool) -> Option<String> {
        const CREATE: &str = "this node runs without a config file, so a reload changes nothing; \
                              create the file, and restart the node with";
        let command = self.command(is_admin);
        match self {
            Self::File(path) => {
                is_admin.then(|| format!("this node reads its config from `{}`", path.display()))
            }
            Self::Flags(_) if is_admin => Some(format!("{CREATE} `{command}`")),
            Self::Flags(_) => Some(format!(
                "{CREATE} `{command}` and the same data directory and flags"
            )),
        }
    }

    /// The steps of `remedy` on this node. `None` if the message with that remedy says enough.
    #[must_use]
    pub fn advice(&self, remedy: Remedy, is_admin: bool) -> Option<String> {
        match (remedy, self) {
            (Remedy::ChangeFile, Self::Flags(_)) => Some(
                "this node runs without a config file, so edit and reload that of another node"
                    .to_owned(),
            ),
            _ => self.instructions(is_admin),
        }
    }
}

impl NodeHandle {
    /// The path in `api.token_file`, which may be relative to the working directory.
    pub fn token_file(&self) -> Option<PathBuf> {
        let section = self.applied().running().file.outline.section("api");
        Some(expand_env(section["token_file"].as_str()?).ok()?.into())
    }
}
