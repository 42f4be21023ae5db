//! The commands and flags in the command lines of the manual.

use super::{Files, Names, code, read, spans};

/// Those of the release, and those of today: `quorate top`, and `quorate top --json`.
pub(super) fn names(manual: &Files) -> (Names, Names) {
    let today = of_programs();
    let lines = code(manual).into_iter();
    (lines.flat_map(|line| of_line(&line, &today)).collect(), today)
}

fn of_programs() -> Names {
    let mut names = Names::new();
    // In the long suites, only the member and `quorate-backup` are release builds.
    for (program, path) in [
        ("quorate", testkit::quorate()),
        ("quorate-backup", testkit::quorate().with_file_name("quorate-backup")),
        ("quorate-operator", crate::operator::program()),
        ("kubectl-quorate", crate::plugin::plugin()),
    ] {
        for (words, help) in testkit::help::commands(&path) {
            let command = format!("{program} {words}").trim().to_owned();
            for line in help.lines() {
                let words = line.split([' ', ',']).filter(|word| !word.is_empty());
                let flags = words.take_while(|word| word.starts_with('-')).filter_map(flag);
                names.extend(flags.map(|flag| format!("{command} {flag}")));
            }
            names.extend([format!("{command} --help"), command]);
        }
    }
    // The help of a member omits the flags of earlier versions of etcd.
    let reference = read("docs/reference/flags.md");
    let member = reference.split("\n## ").find(|section| section.starts_with("Member")).unwrap();
    let rows = member.lines().filter_map(|line| flag(spans(line.strip_prefix('|')?).next()?));
    names.extend(rows.map(|flag| format!("quorate {flag}")));
    names
}

/// The names in a line of a shell. It ends at the first command that does not exist today.
fn of_line(line: &str, today: &Names) -> Names {
    let mut line = line.replace("kubectl quorate", "kubectl-quorate");
    // A sentence may omit the program: `migrate check`.
    let first = line.split_once(' ').map(|(first, _)| format!("quorate {first}"));
    if first.is_some_and(|first| has_commands(&first, today)) {
        line.insert_str(0, "quorate ");
    }
    let commands = line.split(" #").next().unwrap().split(['|', ';', '&', '(', ')']);
    let mut names = Names::new();
    for command in commands.flat_map(|command| command.split(" -- ")) {
        let is_prefix = |word: &&str| matches!(*word, "$" | "sudo" | "exec") || word.contains('=');
        let mut words = command.split_whitespace().skip_while(is_prefix).peekable();
        let program = words.next().and_then(|path| path.rsplit('/').next());
        let Some(program) = program.filter(|program| today.contains(*program)) else { continue };
        let mut name = program.to_owned();
        while let Some(word) = words.next_if(|word| is_word(word) && has_commands(&name, today)) {
            if word != "help" {
                name = format!("{name} {word}");
            } else if words.peek() == Some(&"flags") {
                break;
            }
        }
        if today.contains(&name) {
            names.extend(words.filter_map(flag).map(|flag| format!("{name} {flag}")));
        }
        names.insert(name);
    }
    names
}

fn has_commands(name: &str, today: &Names) -> bool {
    let prefix = format!("{name} ");
    let mut below = today.range(prefix.clone()..).map_while(|other| other.strip_prefix(&prefix));
    below.any(is_word)
}

fn is_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.chars().all(|letter| letter.is_ascii_lowercase() || letter == '-')
}

/// A long flag without its value.
fn flag(word: &str) -> Option<&str> {
    let name =
        word.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-').next()?;
    (name.starts_with("--") && !name.ends_with('-')).then_some(name)
}

#[test]
fn flags_belong_to_their_command_and_arguments_are_no_commands() {
    let today = Names::from(
        ["quorate", "quorate top", "quorate util", "quorate util a"].map(str::to_owned),
    );
    for (line, expected) in [
        ("A=b sudo quorate top x --gone=1 | jq --raw", &["quorate top", "quorate top --gone"][..]),
        ("kubectl exec a --stdin -- bin/quorate gone --json", &["quorate gone"]),
        ("util gone", &["quorate util gone"]),
        ("helm install quorate chart --wait", &[]),
    ] {
        assert_eq!(Vec::from_iter(of_line(line, &today)), expected, "{line}");
    }
}
