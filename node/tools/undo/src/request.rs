//! The flags that `quorate-backup undo` and `kubectl quorate undo` share.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use clap::Args;
use jiff::{SignedDuration, Timestamp};
use readable::{escape, unescape};

use crate::revisions::Revisions;
use crate::scope::Scope;

const KEYS: &str = "The keys";
const POINT: &str = "The last good state; without one, recent deletions and overwrites are listed";
const ACTION: &str = "What is written";

const ETCD_PREFIX: &str = "/registry";

/// Which keys are to have which state again. The flag for a namespace belongs to the caller, because
/// kubectl has its own `--namespace`.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub struct Request {
    /// The keys that begin with this; \xNN stands for a byte, and --prefix= selects all keys
    #[arg(long, conflicts_with_all = ["key_name", "resource"], help_heading = KEYS)]
    prefix: Option<OsString>,
    /// The key with this name; \xNN stands for a byte
    #[arg(id = "key_name", long = "name", value_name = "KEY", conflicts_with = "resource", help_heading = KEYS)]
    name: Option<OsString>,
    /// The objects of this type of Kubernetes, such as secrets, or widgets.example.com with its definition
    #[arg(long, value_name = "TYPE", help_heading = KEYS)]
    resource: Option<String>,
    /// The --etcd-prefix of Kubernetes' API server
    #[arg(long, value_name = "PREFIX", default_value = ETCD_PREFIX, help_heading = KEYS)]
    etcd_prefix: String,

    /// The last revision before the mistake
    #[arg(long, value_parser = cli::number(1..=i64::MAX), conflicts_with_all = ["time", "revert"], help_heading = POINT)]
    pub revision: Option<i64>,
    /// A time before the mistake, such as 2026-12-24T18:00:00Z; needs an archive
    #[arg(long, value_parser = parse_time, conflicts_with = "revert", help_heading = POINT)]
    pub time: Option<Timestamp>,
    /// The last revision of the mistake; what was deleted or written after it stays so
    #[arg(long, value_name = "REVISION", value_parser = cli::number(1..=i64::MAX), conflicts_with = "revert", help_heading = POINT)]
    pub until: Option<i64>,
    /// Take back the writes of these revisions, such as 7,10-12; an undo prints this flag
    #[arg(long, value_name = "REVISIONS", help_heading = POINT)]
    pub revert: Option<Revisions>,
    /// Where the list begins: a revision, or with an archive an age such as 48h [default: 10,000 revisions, or 100,000 if those have no deletion; at least 1h]
    #[arg(long, value_name = "REVISION|AGE", value_parser = parse_since, conflicts_with_all = ["revision", "time", "revert"], help_heading = POINT)]
    pub since: Option<Since>,

    /// Also bring back values that were overwritten; by default only missing keys return
    #[arg(long, help_heading = ACTION)]
    pub overwritten: bool,
    /// Write although some objects of Kubernetes may still be in deletion
    #[arg(long, help_heading = ACTION)]
    pub ignore_running_deletion: bool,
    /// Write objects of Kubernetes whose encryption key no existing object has; one that the API server cannot decrypt breaks all lists of its type
    #[arg(long, help_heading = ACTION)]
    pub accept_old_encryption: bool,
    /// Show the plan, and write nothing
    #[arg(long, conflicts_with = "yes", help_heading = ACTION)]
    pub dry_run: bool,
    /// Confirm the plan without a prompt
    #[arg(long, help_heading = ACTION)]
    pub yes: bool,
    /// Show at most this many keys in each part of the plan
    #[arg(long, value_name = "KEYS", default_value_t = 20, value_parser = cli::number(0..=10_000_000_usize), help_heading = ACTION)]
    pub limit: usize,
}

/// The beginning of a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    Revision(i64),
    Age(SignedDuration),
}

impl Request {
    /// The heading of the caller's flag for a namespace.
    pub const KEYS_HEADING: &str = KEYS;

    /// The selected keys.
    ///
    /// # Errors
    /// The flags select none, or contradict each other. `namespace_flag` is the caller's name of it.
    pub fn scope(
        &self,
        namespace: Option<&str>,
        namespace_flag: &str,
    ) -> Result<Scope, clap::Error> {
        let key = |text: &OsString| unescape(&readable::escape_except(text.as_bytes(), &['\\']));
        let root = &self.etcd_prefix;
        let resource = self.resource.as_deref();
        let is_name = |name: &str| !name.trim().is_empty() && !name.contains(['/', ',']);
        if let Some(name) = namespace.into_iter().chain(resource).find(|name| !is_name(name)) {
            return Err(cli::usage(format!(
                "{name:?} is no name of Kubernetes; expected one namespace, or one type such as secrets"
            )));
        }
        match (&self.prefix, &self.name, namespace.or(resource)) {
            (Some(prefix), None, None) => Ok(Scope::prefix(root, key(prefix))),
            (None, Some(name), None) if !name.is_empty() => Ok(Scope::key(root, key(name))),
            (None, None, Some(_)) => Ok(Scope::objects(root, namespace, resource)),
            _ => Err(cli::usage(format!(
                "select the keys with one of --prefix and --name, or objects of Kubernetes with {namespace_flag}, --resource or both"
            ))),
        }
    }

    /// The flags that select the keys, without the namespace.
    pub fn scope_arguments(&self) -> Vec<String> {
        let key =
            |text: &OsString| escape(&unescape(&readable::escape_except(text.as_bytes(), &['\\'])));
        let root = Some(self.etcd_prefix.clone()).filter(|root| root != ETCD_PREFIX);
        with_values([
            ("prefix", self.prefix.as_ref().map(key)),
            ("name", self.name.as_ref().map(key)),
            ("resource", self.resource.clone()),
            ("etcd-prefix", root),
        ])
    }

    /// All other flags.
    pub fn other_arguments(&self) -> Vec<String> {
        let since = self.since.map(|since| match since {
            Since::Revision(revision) => revision.to_string(),
            Since::Age(age) => format!("{}s", age.as_secs()),
        });
        let mut arguments = with_values([
            ("revision", self.revision.map(|revision| revision.to_string())),
            ("time", self.time.map(|time| time.to_string())),
            ("until", self.until.map(|revision| revision.to_string())),
            ("revert", self.revert.as_ref().map(Revisions::to_string)),
            ("since", since),
            ("limit", Some(self.limit.to_string())),
        ]);
        let switches = [
            ("--overwritten", self.overwritten),
            ("--ignore-running-deletion", self.ignore_running_deletion),
            ("--accept-old-encryption", self.accept_old_encryption),
            ("--dry-run", self.dry_run),
            ("--yes", self.yes),
        ];
        let given = switches.into_iter().filter(|(_, is_on)| *is_on);
        arguments.extend(given.map(|(flag, _)| flag.to_owned()));
        arguments
    }

    /// Whether the command only lists, because neither these flags nor a named backup give a state.
    ///
    /// # Errors
    /// It would only list, although a flag asks for writes.
    pub fn lists(&self, has_backup: bool) -> Result<bool, clap::Error> {
        let has_state =
            has_backup || self.revision.is_some() || self.time.is_some() || self.revert.is_some();
        if !has_state && (self.yes || self.overwritten || self.until.is_some()) {
            return Err(cli::usage(
                "give the last good state with --revision or --time; without --yes, --overwritten and --until, this command lists the candidates",
            ));
        }
        Ok(!has_state)
    }
}

fn with_values<const N: usize>(flags: [(&str, Option<String>); N]) -> Vec<String> {
    flags.into_iter().filter_map(|(name, value)| Some(format!("--{name}={}", value?))).collect()
}

/// A time with an offset.
///
/// # Errors
/// An example of what is expected.
pub fn parse_time(text: &str) -> Result<Timestamp, &'static str> {
    let text = text.trim();
    let text = text.strip_suffix(" UTC").map_or_else(|| text.to_owned(), |time| format!("{time}Z"));
    text.parse().map_err(|_| {
        "expected a date, a time and an offset, such as 2026-12-24T18:00:00Z or 2026-12-24T19:00:00+01:00"
    })
}

fn parse_since(text: &str) -> Result<Since, &'static str> {
    let revision = text.trim().parse().ok().filter(|revision| *revision > 0).map(Since::Revision);
    let age = text.trim().parse().ok().filter(SignedDuration::is_positive).map(Since::Age);
    revision.or(age).ok_or("expected a revision, or an age such as 30m or 48h")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        request: Request,
    }

    #[test]
    fn a_time_has_an_offset_or_is_refused_with_an_example() {
        for text in ["2027-01-05T15:00:00Z", "2027-01-05 15:00 UTC", "2027-01-05 16:00:00+01:00"] {
            assert_eq!(parse_time(text).unwrap().to_string(), "2027-01-05T15:00:00Z");
        }
        for text in ["Tue Jan  5 15:00:00 UTC 2027", "2027-01-05 15:00", "2027-01-05", ""] {
            assert!(parse_time(text).unwrap_err().contains("such as 2026-"), "{text}");
        }
    }

    #[test]
    fn a_printed_command_selects_the_same_key() {
        let typed = std::ffi::OsStr::from_bytes(b"--name=a b'$(x)\x1b\xff\\x00\\");
        let request = Flags::parse_from([std::ffi::OsStr::new("undo"), typed]).request;
        let line = readable::command_line(&request.scope_arguments());
        assert!(!line.contains('\x1b'), "{line}");
        let words = shlex::split(&format!("undo {line}")).unwrap();
        for request in [request, Flags::parse_from(words).request] {
            let scope = request.scope(None, "").unwrap();
            assert!(scope.contains(b"a b'$(x)\x1b\xff\0\\"), "{line}");
        }
    }
}
