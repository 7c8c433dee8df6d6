//! Converts help texts to Markdown. They are plain text, apart from code in backticks.

/// The notes that a help text may end with, as in `[default: off]`, and their labels on the page.
const NOTES: [(&str, &str); 2] = [(" [default", "Default"), (" [env", "Environment variable")];

/// Converts a paragraph of a command's description.
pub(super) fn paragraph(help: &str) -> String {
    match help.strip_prefix("Example: ") {
        Some(example) => format!("Example:\n\n```text\n{example}\n```"),
        None => sentences(help),
    }
}

/// Converts a paragraph to complete sentences. clap removes the final period of a short help text.
pub(super) fn sentences(help: &str) -> String {
    let help = help.trim();
    for (opening, label) in NOTES {
        if let Some((before, rest)) = help.rsplit_once(opening)
            && let Some(note) = rest.strip_suffix(']')
            && !note.contains(']')
        {
            return format!("{} {label}{}.", sentences(before), escape(note));
        }
    }

    let period = if help.ends_with(['.', '…']) {
        ""
    } else {
        "."
    };
    format!("{}{period}", escape(help))
}

/// Escapes the characters that Markdown would interpret outside code.
pub(super) fn escape(help: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for character in help.chars() {
        if character == '`' {
            is_code = !is_code;
        }
        // GitHub renders the text between two dollar signs as a formula.
        if !is_code && r"\<[*$~".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Makes Markdown fit for a table, in which a line break or a bar would end the cell.
pub(super) fn cell(markdown: &str) -> String {
    markdown.replace('\n', " ").replace('|', r"\|")
}

/// Formats each word as code, and separates them with commas.
pub(super) fn code_list(words: &[&str]) -> String {
    format!("`{}`", words.join("`, `"))
}
