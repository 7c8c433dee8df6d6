//! Splits an unfinished command line into words, and quotes text, by the rules of Bash. Nothing is expanded.

/// The quotation that is open at some point of a line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Quote {
    #[default]
    None,
    Single,
    Double,
}

/// A command line up to the cursor, without its quotes and escapes.
#[derive(Debug, Default)]
pub(super) struct Line {
    pub(super) words: Vec<String>,
    /// The word at the cursor, which may be empty.
    pub(super) last: String,
    pub(super) quote: Quote,
}

impl Line {
    pub(super) fn parse(text: &str) -> Self {
        let mut line = Self::default();
        let mut characters = text.chars();
        while let Some(character) = characters.next() {
            match (line.quote, character) {
                (Quote::None, ' ' | '\t' | '\n') => line.finish_word(),
                (Quote::None, '\'') => line.quote = Quote::Single,
                (Quote::None, '"') => line.quote = Quote::Double,
                (Quote::Single, '\'') | (Quote::Double, '"') => line.quote = Quote::None,
                (Quote::None | Quote::Double, '\\') => line.last.extend(characters.next()),
                _ => line.last.push(character),
            }
        }
        line
    }

    fn finish_word(&mut self) {
        if !self.last.is_empty() {
            self.words.push(std::mem::take(&mut self.last));
        }
    }
}

impl Quote {
    /// Writes `text` so that the shell takes it literally within this quotation.
    pub(super) fn escape(self, text: &str) -> String {
        let mut escaped = String::new();
        for character in text.chars() {
            let is_plain = !character.is_ascii()
                || character.is_alphanumeric()
                || "-_./:@+".contains(character);
            match (self, character) {
                (Self::Single, '\'') => escaped.push_str(r"'\''"),
                // Within double quotes, the backslash before this character would stay in the word.
                (Self::Double, '!') => escaped.push_str(r#""\!""#),
                (Self::Double, '"' | '$' | '`' | '\\') => escaped.extend(['\\', character]),
                (Self::None, _) if !is_plain => escaped.extend(['\\', character]),
                _ => escaped.push(character),
            }
        }
        escaped
    }
}
