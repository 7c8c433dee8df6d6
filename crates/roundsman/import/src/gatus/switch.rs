//! Reads the key `enabled`, which a variable may set.

use config_reader::expand::{Piece, Pieces};

use crate::input::Input;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Switch {
    On,
    Off,
    /// A reference with a default, such as `${NAME:-true}`.
    Variable(String),
}

impl Switch {
    pub(super) fn read(input: Input<'_>) -> Self {
        Self::On.overridden(input)
    }

    /// Applies a more specific `enabled`. To Gatus, an unset or empty variable is a missing value.
    pub(super) fn overridden(self, input: Input<'_>) -> Self {
        if let Some(is_on) = input.flag() {
            return if is_on { Self::On } else { Self::Off };
        }
        let variable = input.parse(|text| {
            let pieces = Vec::from_iter(Pieces(text));
            let [Ok(Piece::Variable { name, default })] = pieces[..] else {
                return None;
            };
            let default = match (default.filter(|it| !it.is_empty()), &self) {
                (Some(default), _) => default,
                (None, Self::On) => "true",
                (None, Self::Off) => "false",
                // Defaults cannot be nested, so the key is reported.
                (None, Self::Variable(_)) => return None,
            };
            Some(format!("${{{name}:-{default}}}"))
        });
        variable.map_or(self, Self::Variable)
    }

    pub(super) fn variable(self) -> Option<String> {
        match self {
            Self::Variable(text) => Some(text),
            Self::On | Self::Off => None,
        }
    }
}
