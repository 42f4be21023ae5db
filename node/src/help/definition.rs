//! The whole command line as one tree for clap: the flags of a member, and all commands.

use std::path::PathBuf;

use clap::{Arg, ArgAction, Command, CommandFactory as _, Parser, ValueEnum, ValueHint};

use super::member;
use crate::flags::{FLAGS, Flag, Kind};

pub(super) const ABOUT: &str = "replicated key-value store that replaces etcd";

/// Each command with its line in the overview.
pub(super) const COMMANDS: &[(&str, &str)] = &[
    ("local", "Run a cluster on this machine, for development and tests"),
    ("explain", "Diagnose a cluster and suggest what to do"),
    ("top", "Show what fills a store and who loads it"),
    ("console", "Serve a read-only web page about a cluster"),
    ("audit", "Search the audit logs: who deleted a key?"),
    ("migrate check", "Check whether an etcd cluster can move to Quorate, or back"),
    ("migrate mirror", "Copy a running cluster that Quorate cannot join"),
    ("migrate verify", "Compare the data of all members by their hashes"),
    ("repair", "Replace a member whose log is damaged or lost"),
    ("service", "Restore, join or repair on this machine, with etcd.service"),
    ("util check", "Verify the checksums of a data directory or a snapshot"),
    ("util recover", "Recover a survivor's data after a permanent loss of quorum"),
    ("util set-owner", "Set the owner of a data directory"),
    ("bench", "Measure throughput and latency"),
    ("completion", "Print a completion script for bash, zsh or fish"),
    ("manual", "Write the manual pages into a directory"),
];

/// The values that shells suggest for a flag of the member.
const CHOICES: &[(&str, &[&str])] = &[
    ("audit-on-failure", &["drop", "refuse"]),
    ("auto-compaction-mode", &["periodic", "revision"]),
    ("hold-cluster-version", &["3.5", "3.6", "3.7"]),
    ("initial-cluster-state", &["new", "existing"]),
    ("log-format", &["json", "console"]),
    ("log-level", &["debug", "info", "warn", "error", "panic", "fatal"]),
    ("metrics", &["basic", "extensive"]),
    ("quorate-membership-rule", &["strict", "etcd"]),
    ("tls-max-version", &["TLS1.2", "TLS1.3"]),
    ("tls-min-version", &["TLS1.2", "TLS1.3"]),
];

const INSTALLATION: &str = "\
The packages install these scripts. Without a package, add one of these lines:
  ~/.bashrc                   source <(quorate completion bash)
  ~/.zshrc, after compinit    source <(quorate completion zsh)
  ~/.config/fish/config.fish  quorate completion fish | source";

/// Prints a completion script for a shell
#[derive(Parser)]
#[command(name = "quorate completion", after_help = INSTALLATION)]
pub(super) struct Completion {
    /// The shell that reads the script
    pub shell: Shell,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Shell {
    Bash,
    Zsh,
    Fish,
}

/// Writes the manual pages, one for the member and one for each command.
///
/// The packages install these pages. Without a package, use /usr/local/share/man/man1.
#[derive(Parser)]
#[command(name = "quorate manual")]
pub(super) struct Manual {
    /// The directory, which is created if necessary; pages that it has are replaced
    #[arg(value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub directory: PathBuf,
}

/// The tree, without the command `help`.
pub(super) fn program() -> Command {
    let flags = FLAGS.iter().filter(|flag| member::is_current(flag));
    Command::new("quorate")
        .about(ABOUT)
        .disable_help_subcommand(true)
        .args(flags.map(argument))
        .subcommands([
            local::definition().name("local"),
            explain::definition().name("explain"),
            top::definition().name("top"),
            console::definition().name("console"),
            audit_search::definition().name("audit"),
            migrate::definition().name("migrate"),
            repair::definition().name("repair"),
            repair::service::definition().name("service"),
            util::definition().name("util"),
            bench::definition().name("bench"),
            Completion::command().name("completion"),
            Manual::command().name("manual"),
        ])
}

/// Parses the arguments after the name of a command of this module.
pub(super) fn parse<T: Parser>(arguments: &[String]) -> Result<T, clap::Error> {
    // clap takes the first argument as the name in the usage line.
    let name = T::command().get_name().to_owned();
    T::try_parse_from([&name].into_iter().chain(arguments))
}

fn argument(flag: &Flag) -> Arg {
    let first_sentence = flag.help.split(". ").next().unwrap_or_default();
    let argument = Arg::new(flag.name)
        .long(flag.name)
        .help_heading(flag.section)
        .help(first_sentence.trim_end_matches('.'))
        .long_help(member::description_with_default(flag));
    // A boolean has its value only after an equals sign, so the next word is never its value.
    if flag.kind == Kind::Bool {
        return argument.action(ArgAction::SetTrue);
    }
    let argument = argument.value_name("VALUE");
    if let Some((_, values)) = CHOICES.iter().find(|(name, _)| *name == flag.name) {
        return argument.value_parser(values.to_vec()).hide_possible_values(true);
    }
    match flag.name.rsplit('-').next() {
        Some("dir") => argument.value_name("DIR").value_hint(ValueHint::DirPath),
        Some("file" | "path" | "cert" | "key" | "cacert") => {
            argument.value_name("FILE").value_hint(ValueHint::FilePath)
        }
        _ => argument.value_hint(ValueHint::Other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;
    use crate::flags::Given;

    #[test]
    fn the_tree_is_valid() {
        program().debug_assert();
    }

    #[test]
    fn the_member_accepts_every_suggested_value() {
        for (name, values) in CHOICES {
            for value in *values {
                let flag = format!("--{name}={value}");
                let flags = [flag.clone(), "--audit-log-path=a.log".to_owned()];
                let given = Given::from_arguments(&flags).expect(&flag);
                config::build(&given, &mut Vec::new()).expect(&flag);
            }
        }
    }
}
