//! `backup.conf`: the file with the settings of a machine, as lines `NAME=VALUE`.
//!
//! Its lines become variables of this process, because the libraries read some of them, and the
//! tasks of the service inherit them. People expect the rules of a shell or those of systemd, so a
//! value that the two would read differently is rejected.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{ErrorKind, Read as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

use crate::variables::{self, PREFIX};

/// It is read unless a flag or a variable names a store or another file.
const DEFAULT_PATH: &str = "/etc/quorate/backup.conf";

/// A larger file is rejected.
const BYTES_MAX: u64 = 1 << 20;

/// The variables that select the cluster, the store and the identities for them.
const TARGET_PREFIXES: [&str; 5] = ["ETCDCTL_", "AWS_", "AZURE_", "GOOGLE_", "GCE_"];

/// Other variables of the libraries, and those that are common in such files and do no harm. Names
/// that end with `_PROXY`, in any case, are accepted too.
const OTHER_PREFIXES: [&str; 6] = ["SSL_CERT_", "RUST_", "IDENTITY_", "LC_", "XDG_", "MALLOC_"];
const OTHER_NAMES: [&str; 24] = [
    "TMPDIR",
    "TMP",
    "TEMP",
    "HOME",
    "TZ",
    "TZDIR",
    "MSI_ENDPOINT",
    "MSI_SECRET",
    "GODEBUG",
    "GOGC",
    "GOMAXPROCS",
    "GOMEMLIMIT",
    "LANG",
    "LANGUAGE",
    "PATH",
    "USER",
    "LOGNAME",
    "SHELL",
    "TERM",
    "HOSTNAME",
    "NO_COLOR",
    "CURL_CA_BUNDLE",
    "REQUESTS_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
];

/// Credentials in the file, and a variable that would be sent with them or in their place.
const DISPLACED: [(&str, &str); 5] = [
    ("AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN"),
    ("AWS_ACCESS_KEY_ID", "AWS_TOKEN"),
    ("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_SAS_TOKEN"),
    ("AZURE_STORAGE_SAS_TOKEN", "AZURE_STORAGE_ACCOUNT_KEY"),
    ("ETCDCTL_USER", "ETCDCTL_AUTH_JWT_TOKEN"),
];

/// The shipped file has these without a value, for a flag or a variable to complete it.
const PLACEHOLDERS: [&str; 2] = ["QUORATE_BACKUP_STORE", "QUORATE_BACKUP_DIRECTORY"];

const LITERAL: &str = "put the whole value in single quotes";

#[derive(Debug)]
struct Setting {
    value: String,
    /// In the form that the library reads.
    line: String,
}

/// Sets the variables of the file that applies to this command line. No other thread may run yet.
pub(crate) fn load(program: &Command, arguments: &[OsString]) -> Result<(), clap::Error> {
    // The flags are incomplete without the file. The next parse reports errors, and prints the help.
    let Ok(matches) = program.clone().ignore_errors(true).try_get_matches_from(arguments) else {
        return Ok(());
    };
    let Some((command, flags)) = matches.subcommand() else {
        return Ok(());
    };
    let flag = flags.get_one::<PathBuf>("config_file").cloned();
    let named = flag.or_else(|| variable(&format!("{PREFIX}CONFIG_FILE")).map(PathBuf::from));
    // `idle` has no settings.
    let Ok(has_flag) = flags.try_contains_id("store") else {
        return Ok(());
    };
    let has_store = has_flag || variable(&format!("{PREFIX}STORE")).is_some();
    if named.is_none() && has_store {
        return check_variables();
    }
    let path = named.as_deref().unwrap_or(Path::new(DEFAULT_PATH));
    let fail = |cause: String| cli::usage(format!("{}: {cause}", path.display()));
    let is_undo = command == variables::UNDO;
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(size) if size as u64 > BYTES_MAX => {
            return Err(fail("it has more than 1 MiB; expected lines NAME=VALUE".to_owned()));
        }
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::NotFound && named.is_none() => return Ok(()),
        // An undo also works without a store, for a user who may not read the credentials of the service.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && named.is_none() && is_undo => {
            return Ok(());
        }
        Err(error) => {
            return Err(fail(format!(
                "{error}; run the command as the owner of the file, or set --config-file"
            )));
        }
    }
    let settings = parse(program, &String::from_utf8_lossy(&bytes)).map_err(fail)?;
    if !has_store && !is_undo && !settings.contains_key(&format!("{PREFIX}STORE")) {
        return Err(fail(format!("it names no store; set {PREFIX}STORE there, or pass --store")));
    }
    for (name, setting) in &settings {
        check_agreement(program, command, flags, name, setting).map_err(fail)?;
    }
    let unset = to_unset(&settings);
    for (name, setting) in settings.iter().filter(|(_, setting)| !setting.value.is_empty()) {
        dotenvy::from_read_override(setting.line.as_bytes())
            .map_err(|_| fail(format!("cannot set {name}")))?;
    }
    if unset.is_empty() {
        return Ok(());
    }
    let names = unset.join(", ");
    eprintln!("ignoring {names} in the environment, because the settings file has precedence");
    Err(fail(format!("cannot unset {names}: {}", restart_without(&unset, arguments))))
}

/// The file has precedence, so that a command in any shell uses the cluster and the store of the
/// service. But the environment of the service may be a deliberate exception, which must not be
/// overridden unnoticed: another cluster would be saved, or written by an undo.
fn check_agreement(
    program: &Command,
    command: &str,
    flags: &ArgMatches,
    name: &str,
    setting: &Setting,
) -> Result<(), String> {
    if variable(name).is_none_or(|value| value == *setting.value) {
        return Ok(());
    }
    let flag = match name.strip_prefix("ETCDCTL_") {
        Some(rest) => variables::setting(program, &format!("{PREFIX}{rest}")),
        None => variables::setting(program, name),
    };
    let given = flags.ids().find(|id| flag.is_some_and(|flag| flag.get_id() == *id));
    if given.is_some_and(|id| flags.value_source(id.as_str()) == Some(ValueSource::CommandLine)) {
        return Ok(());
    }
    let has_value = !setting.value.is_empty();
    let is_target = has_value && TARGET_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    if name.starts_with(PREFIX)
        || is_target && [variables::SCHEDULE, variables::UNDO].contains(&command)
    {
        let or_flag = if flag.is_some() { ", or use its flag" } else { "" };
        return Err(format!(
            "{name} has another value in the environment; put the right one into this file, and unset the variable in the shell or in the drop-in of the unit{or_flag}"
        ));
    }
    if has_value {
        eprintln!("ignoring the variable {name}, because the settings file has another value");
    }
    Ok(())
}

/// The variables of the environment that the file empties, or whose credentials it replaces.
fn to_unset(settings: &BTreeMap<String, Setting>) -> Vec<&str> {
    let is_replaced = |name: &str| {
        let value = settings.get(name).map_or("", |setting| &setting.value);
        !value.is_empty() && variable(name).is_none_or(|old| old != value)
    };
    let displaced = DISPLACED
        .iter()
        .filter(|(credential, other)| is_replaced(credential) && !settings.contains_key(*other));
    let empty = settings.iter().filter(|(_, setting)| setting.value.is_empty());
    let names = empty.map(|(name, _)| name.as_str()).chain(displaced.map(|(_, other)| *other));
    names.filter(|name| variable(name).is_some()).collect()
}

/// Replaces this process, and returns only an error. Safe Rust cannot remove a variable, and to the
/// libraries an empty one is a value.
fn restart_without(names: &[&str], arguments: &[OsString]) -> std::io::Error {
    let mut command = match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program),
        Err(error) => return error,
    };
    for name in names {
        command.env_remove(name);
    }
    // The settings are variables now.
    command.args(arguments.iter().skip(1)).arg("--config-file=/dev/null").exec()
}

/// systemd and container runtimes turn such a file into variables, and leave its syntax in the values.
fn check_variables() -> Result<(), clap::Error> {
    for name in ["STORE", "DIRECTORY", "ENCRYPTION_KEY_FILE"].map(|name| format!("{PREFIX}{name}"))
    {
        let value = variable(&name).unwrap_or_default();
        let value = value.to_string_lossy();
        if has_comment(&value) || value.contains(['$', '`', '"', '\'', '\r']) {
            return Err(cli::usage(format!(
                "{name} contains a comment, a variable, a quote or a carriage return; let the program read the settings with --config-file, or give this value as a flag"
            )));
        }
    }
    Ok(())
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// The last line of a name counts. An error repeats no value, which may be a secret.
fn parse(program: &Command, text: &str) -> Result<BTreeMap<String, Setting>, String> {
    if text.contains('\0') {
        return Err("it has null bytes, as a file in UTF-16 has; save it as UTF-8".to_owned());
    }
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n");
    let mut settings = BTreeMap::new();
    for (number, line) in (1..).zip(text.split(['\n', '\r']).map(str::trim_ascii)) {
        if line.trim().is_empty() || line.starts_with(['#', ';']) {
            continue;
        }
        let parsed = parse_line(program, line);
        let (name, setting) = parsed.map_err(|cause| format!("line {number}: {cause}"))?;
        settings.insert(name.to_owned(), setting);
    }
    settings.retain(|name, setting| {
        !setting.value.is_empty() || !PLACEHOLDERS.contains(&name.as_str())
    });
    Ok(settings)
}

fn parse_line<'a>(program: &Command, line: &'a str) -> Result<(&'a str, Setting), String> {
    let exported = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t']));
    let (name, text) = exported.unwrap_or(line).split_once('=').unwrap_or_default();
    let name = name.trim_ascii();
    let text = text.trim_ascii();
    // A key in base64 on a line of its own must not be printed as a name.
    let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && (name.contains('_') || (1..=16).contains(&name.len()));
    if !is_name {
        return Err(format!(
            "expected NAME=VALUE on one line, such as {PREFIX}DIRECTORY=orders, or a comment that begins with #"
        ));
    }
    if !is_known(program, name) {
        return Err(format!(
            "{name} is no setting; expected {PREFIX} and the name of a flag of `schedule` in upper case, or a variable of etcdctl, the store or the proxy"
        ));
    }
    if let Some(problem) = ambiguity(text) {
        return Err(format!("the value of {name} {problem}"));
    }
    // As for systemd, a schedule needs no quotes.
    let quote = if text.contains(['\'', '"', '\\']) { "" } else { "'" };
    let line = format!("{name}={quote}{text}{quote}");
    match dotenvy::from_read_iter(line.as_bytes()).next() {
        Some(Ok((_, value))) => Ok((name, Setting { value, line })),
        _ => Err(format!(
            "the value of {name} is not understood; if it ends with a backslash, put it in double quotes and double the backslash"
        )),
    }
}

/// A mistyped name must not switch off the encryption or the archive unnoticed.
fn is_known(program: &Command, name: &str) -> bool {
    if name.starts_with(PREFIX) {
        return variables::setting(program, name)
            .is_some_and(|flag| flag.get_id() != "config_file");
    }
    TARGET_PREFIXES.iter().chain(&OTHER_PREFIXES).any(|prefix| name.starts_with(prefix))
        || OTHER_NAMES.contains(&name)
        || name.to_ascii_uppercase().ends_with("_PROXY")
}

/// Why the text after `=` has more than one meaning.
fn ambiguity(text: &str) -> Option<String> {
    let is_invisible = |letter: char| {
        (letter.is_control() || letter.is_whitespace()) && !matches!(letter, ' ' | '\t')
            || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{feff}')
    };
    if text.contains(char::REPLACEMENT_CHARACTER) {
        return Some("is not in UTF-8; save the file in that encoding".to_owned());
    }
    if text.contains(is_invisible) && !text.starts_with('\'') {
        return Some(format!("has an invisible character; type it again, or {LITERAL}"));
    }
    if text.starts_with(['“', '”', '„', '‘', '’', '«']) {
        return Some("has typographic quotes; use ' or \"".to_owned());
    }
    let quote = text.chars().next().filter(|first| matches!(first, '\'' | '"'));
    let unescaped = ["\\\\", "\\\"", "\\$"].iter().fold(text.to_owned(), |text, escape| {
        if quote == Some('\'') { text } else { text.replace(escape, "_") }
    });
    let (inside, outside) = match quote {
        Some(quote) => match unescaped[1..].split_once(quote) {
            Some(parts) => parts,
            None => return Some("has no closing quote; write it on one line".to_owned()),
        },
        None => ("", unescaped.as_str()),
    };
    let expanded = if quote == Some('"') { inside } else { outside };
    if has_comment(outside) {
        Some(format!(
            "is followed by a comment; move that to a line of its own, or if it belongs to the value, {LITERAL}"
        ))
    } else if expanded.contains(['$', '`']) {
        Some(format!(
            "has $ or `, but variables and commands are not expanded; write their result, or if the character belongs to the value, {LITERAL}"
        ))
    } else if expanded.contains('\\') {
        Some(format!("has a backslash; write it on one line, and {LITERAL}"))
    } else if outside.contains(['\'', '"']) || quote.is_some() && !outside.is_empty() {
        Some(format!("is only partly in quotes; {LITERAL}"))
    } else if outside.split_once([' ', '\t', ';']).is_some_and(|(_, rest)| rest.contains('=')) {
        Some(format!("is followed by another setting; give each its own line, or {LITERAL}"))
    } else {
        None
    }
}

fn has_comment(text: &str) -> bool {
    text.split([' ', '\t']).any(|word| word.starts_with(['#', ';']))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn values(text: &str) -> Result<Vec<String>, String> {
        let settings = parse(&crate::Flags::command(), text)?.into_values();
        Ok(settings.map(|setting| setting.value).filter(|value| !value.is_empty()).collect())
    }

    #[test]
    fn a_value_is_read_as_people_write_it() {
        for (text, expected) in [
            ("AWS_A=a", "a"),
            ("\u{feff}AWS_A=a\r\n", "a"),
            ("# it's\r; AWS_B=b\r\r\t export  AWS_A = a \r", "a"),
            ("AWS_A=b\nAWS_B=b\nAWS_A=a\nAWS_B=\nAWS_C=''", "a"),
            ("QUORATE_BACKUP_SCHEDULE=0 3 * * MON#2", "0 3 * * MON#2"),
            ("AWS_A=\"it's # \\$1 \\\"a\\\" \\\\\"", "it's # $1 \"a\" \\"),
            ("AWS_A='a $ecret # \"\\n`'", "a $ecret # \"\\n`"),
            ("AWS_A='a\u{a0}b'", "a\u{a0}b"),
            ("ftp_proxy=\nLANG=C\nLC_ALL=\nPATH=\nMSI_ENDPOINT=", "C"),
            ("no_proxy=sv=1&sig=a%2B/==", "sv=1&sig=a%2B/=="),
        ] {
            assert_eq!(values(text), Ok(vec![expected.to_owned()]), "{text}");
        }
        assert_eq!(
            values(include_str!("../../../../packaging/backup/backup.conf")).unwrap().len(),
            5
        );
    }

    #[test]
    fn a_line_without_one_meaning_is_rejected_and_not_shown() {
        for (line, expected) in [
            ("AWS_A=hidden # production", "followed by a comment"),
            ("AWS_A=\"hidden\" ; production", "followed by a comment"),
            ("AWS_A= # hidden", "followed by a comment"),
            ("AWS_A=${hidden}", "not expanded"),
            ("AWS_A=\"`hidden`\"", "not expanded"),
            ("AWS_A=a AWS_B=hidden", "another setting"),
            ("AWS_A=a;AWS_B=hidden", "another setting"),
            ("AWS_A='hidden", "no closing quote"),
            ("AWS_A=a\"hidden\"", "partly in quotes"),
            ("AWS_A='a'hidden", "partly in quotes"),
            ("AWS_A=“hidden”", "typographic"),
            ("AWS_A=hidden\u{a0}", "invisible"),
            ("AWS_A=hidden,\\", "backslash"),
            ("AWS_A=\"hidden\\n\"", "backslash"),
            ("AWS_A=\"a\\ hidden\"", "backslash"),
            ("AWS_A: hidden", "expected NAME=VALUE"),
            ("[hidden]", "expected NAME=VALUE"),
            ("hiddenhiddenhiddenhidden==", "expected NAME=VALUE"),
            ("QUORATE_BACKUP_ENCRYPTION_KEYFILE=hidden", "is no setting"),
            ("QUORATE_BACKUPS_ENCRYPTION_KEY_FILE=hidden", "is no setting"),
            ("quorate_backup_encryption_key_file=hidden", "is no setting"),
            ("QUORATE_BACKUP_CONFIG_FILE=hidden", "is no setting"),
        ] {
            let error = values(&format!("# first\r\n{line}\n")).unwrap_err();
            assert!(error.starts_with("line 2: ") && error.contains(expected), "{line}: {error}");
            assert!(!error.contains("hidden"), "{error}");
        }
    }
}
