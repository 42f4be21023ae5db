//! `quorate completion`: the scripts for bash, zsh and fish.

use anyhow::Result;
use clap::Command;
use clap_complete::aot;

use super::definition::{self, COMMANDS, Completion, Shell};
use crate::flags::{FLAGS, Kind};

/// The line of clap's script for bash that finds the flag whose value is completed.
const PREVIOUS_WORD: &str = "    prev=\"$3\"\n";

/// bash splits `--flag=value` into three words, which that script does not expect.
const SKIP_EQUALS_SIGN: &str = "    [[ $prev != = ]] || prev=${COMP_WORDS[COMP_CWORD-2]}\n";

/// The start of that script's search for the command among the words before the cursor.
const SEARCH_FOR_COMMAND: &str = "    do\n        case \"${cmd},${i}\" in\n";

/// After a flag of the member, a word such as `local` is a value, not a command.
const STOP_AT_FLAG: &str =
    "    do\n        [[ $cmd != quorate || $i != -* ]] || break\n        case \"${cmd},${i}\" in\n";

/// Returns the script for the arguments after `completion`.
pub(crate) fn script(arguments: &[String]) -> Result<String> {
    let Completion { shell } = definition::parse(arguments)?;
    Ok(match shell {
        Shell::Bash => generate(aot::Bash)
            .replace(PREVIOUS_WORD, &[PREVIOUS_WORD, SKIP_EQUALS_SIGN, &boolean_values()].concat())
            .replace(SEARCH_FOR_COMMAND, STOP_AT_FLAG),
        Shell::Zsh => generate(aot::Zsh),
        Shell::Fish => generate(aot::Fish),
    })
}

/// The lines for bash that complete a boolean flag of the member after its equals sign.
fn boolean_values() -> String {
    let booleans = FLAGS.iter().filter(|flag| flag.kind == Kind::Bool);
    let patterns: Vec<String> = booleans.map(|flag| format!("--{}", flag.name)).collect();
    format!(
        r#"    if [[ $3 == = || ${{COMP_WORDS[COMP_CWORD]}} == = ]]; then
        case $prev in {})
            COMPREPLY=($(compgen -W "true false" -- "${{cur#=}}"))
            return 0
        esac
    fi
"#,
        patterns.join("|")
    )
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
