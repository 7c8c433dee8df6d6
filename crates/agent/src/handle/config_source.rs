//! Where this node's config comes from, and the instructions for changing it.

use std::path::PathBuf;

/// How the node was started.
#[derive(Clone, Debug)]
pub enum ConfigSource {
    /// With this file or directory.
    File(PathBuf),
    /// Without a file. A restart must repeat these flags, which are quoted for a shell.
    Flags(String),
}

/// The words with which the messages of all crates ask for a new setting in the file.
const ADDITIONS: [&str; 9] = [
    "this in the config file",
    "it in the config file",
    "target in the config file",
    "sink in the config file",
    "only in config files",
    "only for targets of the config file",
    "this node's config file",
    "'probe_modules' in the config",
    "api.token_file in",
];
/// The words with which they ask for a change of an item that some node's file defines.
const CHANGE: &str = "there and reload";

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

    /// The instructions that must follow `message`, if that sends its reader to the config file.
    #[must_use]
    pub fn advice(&self, message: &str, is_admin: bool) -> Option<String> {
        if ADDITIONS.iter().any(|it| message.contains(it)) {
            return self.instructions(is_admin);
        }
        match self {
            _ if !message.contains(CHANGE) => None,
            Self::File(_) => self.instructions(is_admin),
            Self::Flags(_) => Some(
                "this node runs without a config file, so edit and reload that of another node"
                    .to_owned(),
            ),
        }
    }
}
