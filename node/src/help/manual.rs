//! `quorate manual`: writes a manual page for the member, and one for each command.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use clap::Command;
use clap_mangen::Man;
use server::config::QUORATE_VERSION;

use super::definition::{self, ABOUT, Manual};
use super::member::SYNTAX;

/// Runs the command with the arguments after `manual`.
pub(crate) fn write(arguments: &[String]) -> Result<()> {
    let Manual { directory } = definition::parse(arguments)?;
    let description = format!(
        "Quorate is a {ABOUT}. Without a command, quorate runs a member. \
         `quorate help` lists the commands, and `quorate help COMMAND` describes one.\n\n{SYNTAX}"
    );
    let mut program = definition::program()
        .override_usage("quorate [FLAGS]\nquorate COMMAND [FLAGS]")
        .long_about(description)
        .subcommand_help_heading("COMMANDS");
    // Gives each command the name of its page, such as `quorate-migrate-check`.
    program.build();
    fs::create_dir_all(&directory)
        .and_then(|()| write_pages(&program, &directory))
        .with_context(|| format!("cannot write the manual pages to {}", directory.display()))
}

fn write_pages(command: &Command, directory: &Path) -> std::io::Result<()> {
    // No date, so that the pages are reproducible. Without quotes the later fields would move up.
    let page = Man::new(command.clone()).date("\"\"");
    let page = page.source(format!("Quorate {QUORATE_VERSION}")).manual("Quorate Manual");
    page.generate_to(directory)?;
    command.get_subcommands().try_for_each(|inner| write_pages(inner, directory))
}
