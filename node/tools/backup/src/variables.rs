//! The variables of the flags: `QUORATE_BACKUP_SOME_FLAG` for `--some-flag` of `schedule`.
//!
//! The other commands take the settings that they share with `schedule`.

use std::ffi::OsString;

use clap::{Arg, Command};

pub(crate) const HELP: &str = "Each flag of schedule is also a variable, and a line in the settings file: \
    QUORATE_BACKUP_SOME_FLAG for --some-flag. The other commands read those that they share with it.";

pub(crate) const PREFIX: &str = "QUORATE_BACKUP_";

pub(crate) const SCHEDULE: &str = "schedule";
pub(crate) const UNDO: &str = "undo";

/// The `--directory` of the other commands is that of one cluster, below the one of `schedule`.
const WITH_ALL_CLUSTERS: [&str; 4] = [SCHEDULE, "list", "restore", UNDO];

/// The operator's fields that the errors of a store name, and what takes their place.
const FIELDS: [(&str, &str); 9] = [
    ("store.endpoint", "QUORATE_BACKUP_STORE_ENDPOINT"),
    ("store.bucket", "QUORATE_BACKUP_STORE"),
    ("store.account", "QUORATE_BACKUP_STORE"),
    ("store.container", "QUORATE_BACKUP_STORE"),
    ("store.region", "QUORATE_BACKUP_S3_REGION"),
    ("store.pathStyle", "QUORATE_BACKUP_S3_PATH_STYLE"),
    ("store.caSecretName", "QUORATE_BACKUP_STORE_CA_FILE"),
    ("store.encryptionSecretName", "QUORATE_BACKUP_ENCRYPTION_KEY_FILE"),
    ("store.credentialsSecretName", "the variables of the store"),
];

/// Inserts the flags of the variables before the other flags of the command, which therefore have
/// precedence. An empty variable is not set.
pub(crate) fn insert(
    program: &Command,
    mut arguments: Vec<OsString>,
    variables: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Vec<OsString>, clap::Error> {
    let mut commands = arguments.iter().map(|argument| program.find_subcommand(argument));
    let found = commands.by_ref().enumerate().skip(1).find_map(|(at, found)| Some((at, found?)));
    let Some((at, command)) = found else {
        return Ok(arguments);
    };
    let is_schedule = command.get_name() == SCHEDULE;
    let is_shared = |long: &str| {
        find(command, long).is_some()
            && (long != "directory" || WITH_ALL_CLUSTERS.contains(&command.get_name()))
    };
    let mut flags = Vec::new();
    for (name, value) in variables.filter(|(_, value)| !value.is_empty()) {
        let name = name.to_string_lossy();
        let Some(long) = long_name(&name) else { continue };
        match setting(program, &name) {
            // If it were ignored, the signed requests would go to Amazon's endpoint.
            None if long == "s3-endpoint" => {
                return Err(cli::usage(format!(
                    "{name} is no setting; set {PREFIX}STORE_ENDPOINT"
                )));
            }
            // A mistyped name must not switch off the encryption or the archive unnoticed.
            None if is_schedule => {
                return Err(cli::usage(format!(
                    "{name} is no setting; expected {PREFIX} and the name of a flag, such as {PREFIX}RETENTION_COUNT"
                )));
            }
            Some(flag) if is_schedule || is_shared(&long) => {
                flags.extend(argument(flag, &long, &name, value)?);
            }
            _ => {}
        }
    }
    arguments.splice(at + 1..at + 1, flags);
    Ok(arguments)
}

/// The flag of `schedule` that a variable sets.
pub(crate) fn setting<'a>(program: &'a Command, name: &str) -> Option<&'a Arg> {
    let long = long_name(name)?;
    let flag = find(program.find_subcommand(SCHEDULE)?, &long).or_else(|| find(program, &long));
    flag.filter(|flag| !flag.is_hide_set() && long != "now")
}

/// An error for a user of the variables, who has no custom resource.
pub(crate) fn with_their_names(error: String) -> String {
    if std::env::var_os(format!("{PREFIX}STORE")).is_none() {
        return error;
    }
    let providers = ["store.s3.", "store.azure.", "store.gcs."].into_iter();
    let error = providers.fold(error, |error, provider| error.replace(provider, "store."));
    // A file is read directly, and not from a Secret.
    let error = error.split("; the Secret in ").next().unwrap_or_default();
    let error = error.replace("the Secret in ", "");
    FIELDS.iter().fold(error, |error, (field, name)| error.replace(field, name))
}

fn long_name(variable: &str) -> Option<String> {
    Some(variable.strip_prefix(PREFIX)?.to_lowercase().replace('_', "-"))
}

fn find<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| flag.get_long() == Some(long))
}

fn argument(
    flag: &Arg,
    long: &str,
    name: &str,
    value: OsString,
) -> Result<Option<OsString>, clap::Error> {
    let mut argument = OsString::from(format!("--{long}"));
    if flag.get_action().takes_values() {
        argument.push("=");
        argument.push(value);
        return Ok(Some(argument));
    }
    match value.to_ascii_lowercase().to_str() {
        Some("true") => Ok(Some(argument)),
        Some("false") => Ok(None),
        _ => Err(cli::usage(format!("{name} is {value:?}, expected true or false"))),
    }
}
