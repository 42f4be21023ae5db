//! Shell completion.
//!
//! ```text
//! kubectl quorate st<TAB> ─▶ kubectl's completion ─▶ kubectl_complete-quorate ─┐
//! kubectl-quorate st<TAB> ─▶ the shell's script ──────────────────────────────┴▶ kubectl-quorate __complete st
//! ```
//!
//! The output has one candidate per line, with its description after a tab, and `:N` at the end, as kubectl expects.

use anyhow::Result;
use clap::CommandFactory as _;
use crd::Role;

use crate::backup::{BACKUPS, SCHEDULES};
use crate::commands::{Plugin, Shell};
use crate::flags::KubectlFlags;
use crate::kubectl::Kubectl;
use crate::print;

/// The hidden command that returns the candidates.
pub(crate) const WORD: &str = "__complete";

/// Directives for the shell: complete file names if there are no candidates, or do not.
const FILES: u8 = 0;
const NO_FILES: u8 = 4;

/// `kubectl quorate completion SHELL`
pub(crate) fn script(shell: Shell) -> Result<()> {
    print(match shell {
        Shell::Bash => BASH,
        Shell::Zsh => ZSH,
        Shell::Fish => FISH,
    })
}

/// `kubectl-quorate __complete WORDS.. CURRENT`
///
/// # Errors
/// The output is closed. If the API server cannot be reached, there are no candidates.
pub(crate) fn candidates(words: &[String]) -> Result<()> {
    let (current, before) = match words.split_last() {
        Some((current, before)) => (current.as_str(), before),
        None => ("", words),
    };
    let (all, directive) = complete(current, before);
    let mut text: String = all
        .iter()
        .filter(|candidate| candidate.starts_with(current))
        .map(|candidate| format!("{candidate}\n"))
        .collect();
    text.push_str(&format!(":{directive}\n"));
    print(&text)
}

fn complete(current: &str, before: &[String]) -> (Vec<String>, u8) {
    let plugin = Plugin::command();
    // Shells split `--flag=value` into three words.
    let before: Vec<String> = before.iter().filter(|word| *word != "=").cloned().collect();
    let before = cli::rewrite(&plugin, &before);
    let (mut flags, words): (Vec<String>, Vec<String>) =
        before.into_iter().partition(|word| word.starts_with('-'));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    // Only the last flag can lack its value.
    let open = flags.pop_if(|last| cli::needs_value(&plugin, last)).unwrap_or_default();
    flags.retain(|flag| KubectlFlags::contain(flag));
    let kubectl = Kubectl::with(flags);
    if let Some(flag) = open.strip_prefix("--") {
        return value_of(flag, &kubectl, &words);
    }
    let about = |text: Option<&clap::builder::StyledStr>| text.map(ToString::to_string);
    let Some((command, words)) = words.split_first() else {
        let commands = plugin.get_subcommands().map(|command| {
            let about = about(command.get_about()).unwrap_or_default();
            format!("{}\t{about}", command.get_name())
        });
        return (commands.collect(), NO_FILES);
    };
    let Some(command) = plugin.find_subcommand(command) else {
        return (Vec::new(), NO_FILES);
    };
    if current.starts_with('-') {
        let flags = command.get_arguments().filter_map(|flag| {
            let about = about(flag.get_help()).unwrap_or_default();
            Some(format!("--{}\t{about}", flag.get_long()?))
        });
        return (flags.collect(), NO_FILES);
    }
    let found = match (command.get_name(), words) {
        ("completion", []) => ["bash", "zsh", "fish"].map(str::to_owned).to_vec(),
        (
            "status" | "explain" | "console" | "audit" | "undo" | "promote" | "recover" | "backup"
            | "claims" | "restart" | "stop" | "start" | "move-leader" | "approve" | "report",
            [],
        ) => clusters(&kubectl),
        ("restart" | "stop" | "start" | "move-leader", [cluster]) => {
            members(&kubectl, cluster, |role| role != Role::Learner)
        }
        ("promote", [cluster]) => members(&kubectl, cluster, |role| role == Role::Learner),
        _ => Vec::new(),
    };
    (found, NO_FILES)
}

fn value_of(flag: &str, kubectl: &Kubectl, words: &[&str]) -> (Vec<String>, u8) {
    let lines = |words: &[&str], prefix: &str| -> Vec<String> {
        let text = kubectl.output(words).unwrap_or_default();
        text.lines().map(|line| line.strip_prefix(prefix).unwrap_or(line).to_owned()).collect()
    };
    let found = match flag {
        "namespace" => lines(&["get", "namespaces", "--output=name"], "namespace/"),
        "context" => lines(&["config", "get-contexts", "--output=name"], ""),
        "cluster" => lines(&["config", "get-clusters"], ""),
        "user" => lines(&["config", "get-users"], ""),
        "from" => clusters(kubectl),
        "backup" => lines(&["get", BACKUPS, "--output=name"], "quoratebackup.quorate.dev/"),
        "schedule" => {
            lines(&["get", SCHEDULES, "--output=name"], "quoratebackupschedule.quorate.dev/")
        }
        "output" => vec!["json".to_owned()],
        "survivor" => match words {
            [_, cluster] => members(kubectl, cluster, |role| role != Role::Learner),
            _ => Vec::new(),
        },
        "kubeconfig" | "filename" => return (Vec::new(), FILES),
        _ => Vec::new(),
    };
    (found, NO_FILES)
}

fn clusters(kubectl: &Kubectl) -> Vec<String> {
    let clusters = kubectl.clusters(false).unwrap_or_default();
    clusters.into_iter().map(|cluster| cluster.metadata.name).collect()
}

fn members(kubectl: &Kubectl, cluster: &str, wanted: impl Fn(Role) -> bool) -> Vec<String> {
    let members = kubectl.members(false).unwrap_or_default();
    members
        .into_iter()
        .filter(|member| member.spec.cluster_name == cluster)
        .filter(|member| {
            wanted(member.status.as_ref().map(|status| status.role).unwrap_or_default())
        })
        .map(|member| member.metadata.name)
        .collect()
}

const BASH: &str = r#"# bash completion of kubectl-quorate: source <(kubectl quorate completion bash)
# kubectl's own completion includes `kubectl quorate` if kubectl_complete-quorate is on PATH.
_kubectl_quorate() {
    local line directive=0
    COMPREPLY=()
    while IFS= read -r line; do
        case $line in
            :*) directive=${line#:} ;;
            *) COMPREPLY+=("${line%%$'\t'*}") ;;
        esac
    done < <(kubectl-quorate __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    if [[ $directive == 0 ]]; then
        compopt -o default 2>/dev/null
    fi
}
complete -F _kubectl_quorate kubectl-quorate
"#;

const ZSH: &str = r#"#compdef kubectl-quorate
# zsh completion of kubectl-quorate: source <(kubectl quorate completion zsh)
# kubectl's own completion includes `kubectl quorate` if kubectl_complete-quorate is on PATH.
_kubectl_quorate() {
    local -a found
    local line directive=0
    while IFS= read -r line; do
        case $line in
            :*) directive=${line#:} ;;
            *) found+=("${${line//:/\\:}/$'\t'/:}") ;;
        esac
    done < <(kubectl-quorate __complete "${(@)words[2,CURRENT]}" 2>/dev/null)
    if (( ${#found} )); then
        _describe 'kubectl quorate' found
    elif [[ $directive == 0 ]]; then
        _files
    fi
}
compdef _kubectl_quorate kubectl-quorate
"#;

const FISH: &str = r#"# fish completion of kubectl-quorate: kubectl quorate completion fish | source
# kubectl's own completion includes `kubectl quorate` if kubectl_complete-quorate is on PATH.
function __kubectl_quorate
    set -l before (commandline -opc)
    set -e before[1]
    set -l current (commandline -ct)
    kubectl-quorate __complete $before "$current" 2>/dev/null | string match -v -r '^:[0-9]+$'
end
complete -c kubectl-quorate -f -a '(__kubectl_quorate)'
"#;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(words: &[&str]) -> Vec<String> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let (current, before) = words.split_last().expect("a word");
        let (all, _) = complete(current, before);
        all.iter()
            .filter(|candidate| candidate.starts_with(current.as_str()))
            .map(|candidate| candidate.split('\t').next().unwrap_or_default().to_owned())
            .collect()
    }

    #[test]
    fn commands_and_flags_are_completed() {
        assert_eq!(at(&["st"]), ["status", "stop", "start"]);
        assert_eq!(at(&["-n", "shop", "re"]), ["restart", "recover", "restore", "report"]);
        assert_eq!(at(&["completion", ""]), ["bash", "zsh", "fish"]);
        assert_eq!(at(&["recover", "orders", "--ot"]), ["--others-are-gone"]);
        assert_eq!(at(&["status", "--na"]), ["--namespace"]);
        assert_eq!(at(&["status", "-o", ""]), ["json"]);
        assert_eq!(at(&["status", "--output", "=", "j"]), ["json"]);
        assert!(at(&["completion", "bash", ""]).is_empty());
        assert!(at(&["nothing", ""]).is_empty());
    }

    #[test]
    fn only_the_kubeconfig_is_completed_with_file_names() {
        let words = ["status".to_owned(), "--kubeconfig".to_owned()];
        assert_eq!(complete("", &words).1, FILES);
        assert_eq!(complete("", &words[..1]).1, NO_FILES);
    }
}
