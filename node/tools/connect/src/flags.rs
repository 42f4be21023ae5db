//! The flags of etcdctl that select a cluster and a user.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;

const HEADING: &str = "Connection (as in etcdctl; --some-flag is also ETCDCTL_SOME_FLAG)";

/// The largest value of a command's own `--timeout`.
const TIMEOUT_MS_MAX: u64 = 60_000;

/// How a command reaches a cluster. An absent flag is `None`, so that its variable applies.
#[derive(Clone, Default, Args)]
#[group(skip)]
pub struct Flags {
    /// Client endpoints, host:port or https://host:port, separated by commas
    /// [default: 127.0.0.1:2379; none for a mirror or a backup]
    #[arg(long, value_name = "LIST", value_delimiter = ',', help_heading = HEADING)]
    pub endpoints: Vec<String>,
    /// The user, if auth is enabled; on a terminal, a missing password is prompted for
    #[arg(long, value_name = "NAME[:PASSWORD]", help_heading = HEADING)]
    pub user: Option<String>,
    /// The password of the user; ETCDCTL_PASSWORD keeps it out of the list of processes
    #[arg(long, value_name = "PASSWORD", help_heading = HEADING)]
    pub password: Option<String>,
    /// A file with exactly the password, which is read again for each login; it has no variable
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub password_file: Option<PathBuf>,
    /// A token to send instead of a login; it is not renewed
    #[arg(long, value_name = "TOKEN", help_heading = HEADING)]
    pub auth_jwt_token: Option<String>,
    #[command(flatten)]
    pub tls: TlsFlags,
    /// With =false, endpoints without a scheme use TLS, also without another TLS flag [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean, help_heading = HEADING)]
    pub insecure_transport: Option<bool>,
    /// Time for a connection to a member, such as 2s
    #[arg(long, value_name = "TIME", value_parser = duration, help_heading = HEADING)]
    pub dial_timeout: Option<Duration>,
    /// Time for a short request, such as 5s; a load of bench has no limit
    #[arg(long, value_name = "TIME", value_parser = duration, help_heading = HEADING)]
    pub command_timeout: Option<Duration>,
    /// During a long request of a mirror or a backup, the time between two probes of the member
    #[arg(long, value_name = "TIME", value_parser = duration, help_heading = HEADING)]
    pub keepalive_time: Option<Duration>,
    /// Time for the response to such a probe
    #[arg(long, value_name = "TIME", value_parser = duration, help_heading = HEADING)]
    pub keepalive_timeout: Option<Duration>,
    /// Take the endpoints from the SRV records of this domain
    #[arg(long, value_name = "DOMAIN", help_heading = HEADING)]
    pub discovery_srv: Option<String>,
    /// The suffix of the service in these records
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub discovery_srv_name: Option<String>,
    /// With =false, use only the records for TLS, and require a certificate for the domain [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean, help_heading = HEADING)]
    pub insecure_discovery: Option<bool>,
}

/// The flags for certificates.
#[derive(Debug, Clone, Default, Args)]
#[group(skip)]
pub struct TlsFlags {
    /// Verify the members' certificates with the authorities in this file
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub cacert: Option<PathBuf>,
    /// The client certificate
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    pub cert: Option<PathBuf>,
    /// The key of the client certificate
    // Other arguments of a command may have the ID `key`.
    #[arg(id = "cert_key", long = "key", value_name = "FILE", help_heading = HEADING)]
    pub key: Option<PathBuf>,
    /// Accept every certificate of the members
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = boolean, help_heading = HEADING)]
    pub insecure_skip_tls_verify: Option<bool>,
}

/// The value of a command's own `--timeout`. The alias hides the `Option` from clap, so that the flag
/// can have the empty text as its default.
pub type Milliseconds = Option<Duration>;

impl Flags {
    /// Applies a command's own `--timeout` to the timeouts that have no flag. As a flag, it has
    /// precedence over their variables.
    pub fn set_timeout(&mut self, timeout: Milliseconds) {
        self.dial_timeout = self.dial_timeout.or(timeout);
        self.command_timeout = self.command_timeout.or(timeout);
    }

    /// Takes `--user` from the first line of standard input, for `--user-from-input`.
    ///
    /// # Errors
    /// There is no such line.
    pub fn read_user_from_input(&mut self) -> Result<()> {
        let line = io::stdin().lines().next().and_then(Result::ok);
        self.user = Some(line.context(
            "standard input has no line of text; write NAME:PASSWORD to it, or omit --user-from-input",
        )?);
        Ok(())
    }
}

impl fmt::Debug for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The user, and by mistake an endpoint, can contain a password.
        f.debug_struct("Flags").finish_non_exhaustive()
    }
}

/// The value parser for [`Milliseconds`].
///
/// # Errors
/// The text is neither empty nor a number in the range.
pub fn milliseconds(text: &str) -> Result<Milliseconds, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let number = cli::number(1..=TIMEOUT_MS_MAX)(text)?;
    Ok(Some(Duration::from_millis(number)))
}

/// Parses a boolean in one of Go's spellings.
pub(crate) fn boolean(text: &str) -> Result<bool, &'static str> {
    match text {
        "1" | "t" | "T" | "TRUE" | "true" | "True" => Ok(true),
        "0" | "f" | "F" | "FALSE" | "false" | "False" => Ok(false),
        _ => Err("expected true or false"),
    }
}

/// Parses a duration with units, as Go writes it.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    duration::parse(text).ok_or("expected a duration with a unit, such as 500ms, 5s or 1m30s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_units() {
        for (text, ms) in [("0", 0), ("500ms", 500), ("1.5s", 1500), ("1m30s", 90_000)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for invalid in ["", "5", "-1s", "9999999999h", "soon"] {
            assert!(duration(invalid).is_err(), "{invalid}");
        }
    }
}
