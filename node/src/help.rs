//! The help: `--help`, `quorate help`, shell completions and manual pages.
//!
//! All of them come from two sources, the table of the member's flags and the commands' definitions
//! for clap, which [`definition`] joins to one tree. That tree is never used to parse the flags of a
//! member.

pub(crate) mod completion;
mod definition;
pub(crate) mod manual;
mod member;
pub(crate) mod wrap;

use std::ffi::OsStr;
use std::path::Path;

use anyhow::{Result, anyhow};

use self::definition::{ABOUT, COMMANDS};

/// What `quorate help` shows.
pub(crate) enum Topic {
    Text(String),
    /// The help that a command prints itself, with these arguments.
    Command(Vec<String>),
}

/// The text of `--help`. Under the name of etcd it has all flags, because scripts search it for
/// them.
pub(crate) fn of_program(program: &OsStr) -> String {
    let name = Path::new(program).file_name().unwrap_or_default();
    if name.to_string_lossy().starts_with("etcd") {
        format!("{}\n{}", overview(), member::flags())
    } else {
        overview()
    }
}

/// Finds the topic for the arguments after `help`.
pub(crate) fn topic(arguments: &[String]) -> Result<Topic> {
    let words = arguments.iter().map(String::as_str);
    let words: Vec<&str> = words.filter(|word| !["-h", "-help", "--help"].contains(word)).collect();
    match words[..] {
        [] | ["help", ..] => return Ok(Topic::Text(overview())),
        ["flags"] => return Ok(Topic::Text(member::flags())),
        _ => {}
    }
    // Only names are passed on: a flag could take `--help` as its value, and the command would run.
    let program = definition::program();
    words.iter().try_fold(&program, |command, word| command.find_subcommand(word)).ok_or_else(
        || anyhow!("there is no command {:?}; `quorate help` lists the commands", words.join(" ")),
    )?;
    Ok(Topic::Command(words.into_iter().chain(["--help"]).map(str::to_owned).collect()))
}

fn overview() -> String {
    let help = [
        ("help flags", "List the flags of a member"),
        ("help COMMAND", "Describe a command and its flags"),
    ];
    let commands = COMMANDS.iter().chain(&help);
    let commands: String = commands.map(|(name, line)| format!("  {name:<16}{line}\n")).collect();
    format!(
        "Quorate is a {ABOUT}.

Usage: quorate [FLAGS]          Run a member, with etcd's flags and variables
       quorate COMMAND [FLAGS]  Run a command; quorate --version shows versions
Commands:
{commands}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_overview_fits_a_screen() {
        let text = overview();
        // One line remains for the prompt.
        assert!(text.lines().count() < 24, "{text}");
        assert_eq!(wrap::page(&text), text);
    }

    #[test]
    fn every_command_has_a_line_in_the_overview() {
        let mut names = Vec::new();
        for command in definition::program().get_subcommands() {
            let name = command.get_name();
            // The cases of `bench` and `service` would fill the screen.
            if ["bench", "service"].contains(&name) || !command.has_subcommands() {
                names.push(name.to_owned());
            } else {
                let inner = command.get_subcommands();
                names.extend(inner.map(|inner| format!("{name} {}", inner.get_name())));
            }
        }
        let listed: Vec<&str> = COMMANDS.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, listed);
    }

    #[test]
    fn the_help_has_the_flags_under_the_name_of_etcd() {
        for (program, has_flags) in
            [("etcd", true), ("/opt/etcd-3.7", true), ("/etcd/quorate", false), ("", false)]
        {
            let text = of_program(program.as_ref());
            assert_eq!(text.contains("\n  --data-dir\n"), has_flags, "{program}");
        }
    }
}
