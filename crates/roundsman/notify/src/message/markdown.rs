//! Escapes text for the Markdown of Discord and Teams.

use crate::message::text::is_link;

/// Markdown that renders as `text`. Plain links stay usable.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for line in text.split_inclusive('\n') {
        // Headings and lists are recognized only at the start of a line.
        let mut is_start = true;
        for word in line.split_inclusive([' ', '\n']) {
            let is_markup = |c| "\\*`|[]<>{}".contains(c);
            if is_link(word.trim_end()) && !word.contains(is_markup) {
                push_link(word, &mut escaped);
                is_start = false;
                continue;
            }

            for (at, c) in word.char_indices() {
                let ends_number = ".)".contains(c) && word[at + 1..].trim().is_empty();
                let opens_block = is_start && ("#-+".contains(c) || ends_number);
                if is_markup(c) || "_~&".contains(c) || opens_block {
                    escaped.push('\\');
                }
                escaped.push(c);
                is_start &= c == ' ' || c.is_ascii_digit();
            }
        }
    }
    escaped
}

/// A backslash would become part of the link, so markup is percent-encoded instead.
fn push_link(link: &str, escaped: &mut String) {
    let is_in_word = |at: usize| {
        link[..at].ends_with(char::is_alphanumeric)
            && link[at + 1..].starts_with(char::is_alphanumeric)
    };
    for (at, c) in link.char_indices() {
        match c {
            '_' if !is_in_word(at) => escaped.push_str("%5F"),
            '~' => escaped.push_str("%7E"),
            _ => escaped.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::escape;

    #[test]
    fn markup_is_escaped_and_links_stay_whole() {
        for (text, expected) in [
            ("[a](http://b) __c__ \\*", r"\[a\](http://b) \_\_c\_\_ \\\*"),
            ("# a\n - b-c\n1. d", "\\# a\n \\- b-c\n1\\. d"),
            ("10.0.0.1 <@1> {{DATE}}", r"10.0.0.1 \<@1\> \{\{DATE\}\}"),
            ("https://a/b_c?d&e=_f_", "https://a/b_c?d&e=%5Ff%5F"),
            ("http://a/[b](c)", r"http://a/\[b\](c)"),
        ] {
            assert_eq!(escape(text), expected);
        }
    }
}
