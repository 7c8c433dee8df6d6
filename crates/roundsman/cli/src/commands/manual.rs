//! Shell completions and the man page, both generated from the argument definitions.

use clap::Command;
use clap_mangen::Man;

use crate::failure::Failure;
use crate::out;

pub(crate) fn completions(
    mut command: Command,
    shell: clap_complete::Shell,
) -> Result<(), Failure> {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut command, "roundsman", &mut text);
    if shell == clap_complete::Shell::Bash {
        text.extend(include_bytes!("completion/names.bash"));
    }
    out::bytes(&text);
    Ok(())
}

/// Prints one man page that covers `command` and all its subcommands.
pub(crate) fn man(mut command: Command) -> Result<(), Failure> {
    let failure =
        |error: std::io::Error| Failure::Other(format!("cannot generate the man page: {error}"));
    command.build();
    let mut page = Vec::new();
    let head = Man::new(command.clone());
    head.render_title(&mut page)
        .and_then(|()| head.render_name_section(&mut page))
        .and_then(|()| head.render_synopsis_section(&mut page))
        .and_then(|()| head.render_description_section(&mut page))
        .and_then(|()| head.render_options_section(&mut page))
        .map_err(failure)?;
    for subcommand in command.get_subcommands().filter(|v| v.get_name() != "help") {
        page.extend(section(subcommand).map_err(failure)?);
    }
    out::bytes(&page);
    Ok(())
}

/// Renders a subcommand's synopsis, description and non-global options.
fn section(subcommand: &Command) -> std::io::Result<Vec<u8>> {
    let own = subcommand.clone().mut_args(|argument| {
        let is_hidden = argument.is_global_set() || argument.is_hide_set();
        argument.hide(is_hidden)
    });
    let man = Man::new(own);
    let mut parts = Vec::new();
    man.render_synopsis_section(&mut parts)?;
    man.render_description_section(&mut parts)?;
    man.render_options_section(&mut parts)?;
    let parts = String::from_utf8_lossy(&parts)
        .lines()
        .map(|line| {
            line.strip_prefix(".SH")
                .map_or(line.to_owned(), |rest| format!(".SS{rest}"))
        })
        .collect::<Vec<_>>()
        .join("\n");
    let title = subcommand.get_name().to_uppercase();
    Ok(format!(".SH \"ROUNDSMAN {title}\"\n{parts}\n").into_bytes())
}
