//! The help, the shell completions and the manual pages.

use std::fs;
use std::process::{Command, Output};

use testkit::quorate;

fn run(line: &str) -> Output {
    Command::new(quorate()).args(line.split_whitespace()).output().expect("the program starts")
}

fn text(line: &str) -> String {
    let output = run(line);
    assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The words of each command, such as `migrate check`; none for the member.
fn commands() -> Vec<String> {
    testkit::help::commands(&quorate()).into_keys().collect()
}

#[test]
fn every_command_has_its_help_within_80_columns() {
    let overview = text("--help");
    let mut texts = vec![text("help flags")];
    for command in commands() {
        let first = command.split(' ').next().expect("a word");
        assert!(overview.contains(&format!("\n  {first}")), "{command} is not in {overview}");
        let help = text(&format!("help {command}"));
        assert!(help.contains(&format!("Usage: quorate {command}")), "{help}");
        assert_eq!(help, text(&format!("{command} --help")));
        texts.extend([help, text(&format!("{command} -h"))]);
    }
    for line in texts.iter().flat_map(|text| text.lines()) {
        assert!(line.chars().count() <= 80, "{line}");
    }
}

#[test]
fn an_unknown_topic_is_an_error_and_runs_nothing() {
    for line in ["help nothing", "help migrate nothing", "help flags name", "help top --snapshot"] {
        let output = run(line);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{line}: {errors}");
        assert!(errors.contains("`quorate help` lists the commands"), "{line}: {errors}");
    }
}

#[test]
fn a_closed_pipe_is_no_error_but_a_full_disk_is() {
    for line in ["--help", "help flags", "help top", "completion bash", "completion zsh"] {
        let mut command = Command::new(quorate());
        command.args(line.split(' '));
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let output = command.stdout(writer).output().expect("the program starts");
        assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
        let full = fs::File::options().write(true).open("/dev/full").expect("it exists");
        let output = command.stdout(full).output().expect("the program starts");
        assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
    }
}

#[test]
fn bash_completes_commands_flags_and_values() {
    // Calls the registered function as bash does, with the words that bash would find.
    const SCRIPT: &str = r#"
        source <("$0" completion bash)
        COMP_WORDS=(quorate "$@")
        COMP_CWORD=$#
        function=$(complete -p quorate | sed 's/.*-F \([^ ]*\).*/\1/')
        "$function" quorate "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
        echo "${COMPREPLY[*]}"
    "#;
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("member.crt"), "").expect("a new file");
    for (line, expected) in [
        ("m", "migrate manual"),
        ("migrate m", "mirror"),
        ("migrate mirror --fr", "--freeze"),
        ("util set-", "set-owner"),
        ("bench txn-mixed --tot", "--total"),
        ("completion z", "zsh"),
        ("help f", "flags"),
        ("help migrate v", "verify"),
        ("--name a --max-w", "--max-wals"),
        ("--auto-defrag --hold", "--hold-cluster-version"),
        ("--name local --max-w", "--max-wals"),
        ("--auto-defrag =", "true false"),
        ("--auto-defrag = f", "false"),
        ("--log-level d", "debug"),
        ("--initial-cluster-state = e", "existing"),
        ("--cert-file m", "member.crt"),
    ] {
        let mut bash = Command::new("bash");
        bash.current_dir(dir.path()).args(["-c", SCRIPT]).arg(quorate()).args(line.split(' '));
        let output = bash.output().expect("bash starts");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected, "{line}: {output:?}");
    }
}

#[test]
fn every_command_has_a_manual_page() {
    let dir = tempfile::tempdir().expect("a directory");
    let pages = dir.path().join("man/man1");
    text(&format!("manual {}", pages.display()));
    let page = |command: &str| {
        let name = format!("quorate {command}").trim().replace(' ', "-");
        fs::read_to_string(pages.join(format!("{name}.1"))).expect(&name).replace("\\-", "-")
    };
    for command in commands() {
        assert!(page(&command).contains(&format!("quorate {command}")), "{command}");
    }
    assert_eq!(fs::read_dir(&pages).expect("it exists").count(), commands().len());
    for part in [".SH CLUSTERING", "--initial-cluster-state", "Quorate only]", "quorate-top(1)"] {
        assert!(page("").contains(part), "{part}");
    }
}
