//! `quorate completion`: the scripts for bash, zsh and fish.

use anyhow::Result;
use clap::Command;
use clap_complete::aot;

use super::definition::{self, COMMANDS, Completion, Shell};

/// The line of clap's script for bash that finds the flag whose value is completed.
const PREVIOUS_WORD: &str = "    prev=\"$3\"\n";

/// bash splits `--flag=value` into three words, which that script does not expect.
const SKIP_EQUALS_SIGN: &str = "    [[ $prev != = ]] || prev=${COMP_WORDS[COMP_CWORD-2]}\n";

/// Returns the script for the arguments after `completion`.
pub(crate) fn script(arguments: &[String]) -> Result<String> {
    let Completion { shell } = definition::parse(arguments)?;
    Ok(match shell {
        Shell::Bash => {
            generate(aot::Bash).replace(PREVIOUS_WORD, &[PREVIOUS_WORD, SKIP_EQUALS_SIGN].concat())
        }
        Shell::Zsh => generate(aot::Zsh),
        Shell::Fish => generate(aot::Fish),
    })
}

fn generate(shell: impl aot::Generator) -> String {
    let mut program = definition::program().subcommand(help());
    // Not directly to standard output, where a closed pipe would make the generator panic.
    let mut script = Vec::new();
    aot::generate(shell, &mut program, "quorate", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// The command `help`, with its topics as subcommands.
fn help() -> Command {
    let topic = |name: &'static str| Command::new(name).disable_help_flag(true);
    let mut help = topic("help").about("Describes a command or the flags of a member");
    help = help.subcommand(topic("flags"));
    for (words, _) in COMMANDS {
        let mut words = words.split(' ');
        let first = words.next().unwrap_or_default();
        if help.find_subcommand(first).is_none() {
            help = help.subcommand(topic(first));
        }
        help = help.mut_subcommand(first, |command| command.subcommands(words.map(topic)));
    }
    help
}
