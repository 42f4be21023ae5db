//! The rules that turn flags and variables into a [`Target`].
//!
//! They are etcdctl's, except that a flag has precedence over a variable. etcdctl rejects a flag
//! together with its own variable, which released commands accept.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use client::Security;

use crate::flags::{Flags, TlsFlags, boolean, duration};
use crate::login::{Credentials, Login, Password, User};
use crate::target::Target;
use crate::variables::Variables;
use crate::{prompt, srv};

const ENDPOINT_DEFAULT: &str = "127.0.0.1:2379";

/// What a command uses without a flag and without a variable.
#[derive(Debug, Clone, Copy)]
pub struct Defaults {
    /// Whether there is a default endpoint.
    pub has_endpoint: bool,
    pub dial_timeout: Duration,
    pub command_timeout: Duration,
}

impl Defaults {
    /// The default endpoint, and one value for both timeouts.
    pub const fn with_timeout(timeout: Duration) -> Defaults {
        Defaults { has_endpoint: true, dial_timeout: timeout, command_timeout: timeout }
    }
}

impl Flags {
    /// Completes the flags, reads the certificates, and prompts for a missing password. It connects to
    /// no member.
    ///
    /// # Errors
    /// A [`clap::Error`] for invalid flags or variables; another one for a file or a DNS record.
    pub fn resolve(&self, variables: &Variables, defaults: Defaults) -> Result<Target> {
        let time = |flag, name| -> Result<Option<Duration>> {
            let time = variables.parsed(flag, name, duration)?;
            Ok(time.filter(|time| !time.is_zero()))
        };
        let dial_timeout = time(self.dial_timeout, "ETCDCTL_DIAL_TIMEOUT")?;
        let command_timeout = time(self.command_timeout, "ETCDCTL_COMMAND_TIMEOUT")?;
        let keepalive_time = time(self.keepalive_time, "ETCDCTL_KEEPALIVE_TIME")?;
        let keepalive_timeout = time(self.keepalive_timeout, "ETCDCTL_KEEPALIVE_TIMEOUT")?;

        let service = self.service(variables)?;
        let texts = match &service {
            Some(service) => service.endpoints()?,
            None => self.endpoints(variables, defaults)?,
        };
        let mut security = self.security(variables)?;
        if let Some(service) = service.filter(|service| service.needs_tls) {
            security = security.with_server_name(&service.domain);
        }
        let endpoints: Vec<String> = texts.iter().map(|text| security.endpoint(text)).collect();
        Ok(Target {
            login: Login::new(self.credentials(variables)?).into(),
            trust: Arc::default(),
            endpoints,
            security,
            dial_timeout: dial_timeout.unwrap_or(defaults.dial_timeout),
            command_timeout: command_timeout.unwrap_or(defaults.command_timeout),
            keepalive_time,
            keepalive_timeout,
        })
    }

    /// The flags with the certificates and the user of the variables, for a command that is printed.
    /// The user may contain a password.
    ///
    /// # Errors
    /// A variable is invalid.
    pub fn with_variables(&self, variables: &Variables) -> Result<Flags> {
        Ok(Flags { tls: self.tls(variables)?, user: self.user(variables)?, ..self.clone() })
    }

    /// Whether a flag names the endpoints, directly or through DNS.
    pub fn names_endpoints(&self) -> bool {
        let has_domain = self.discovery_srv.as_ref().is_some_and(|domain| !domain.is_empty());
        !cli::items(&self.endpoints).is_empty() || has_domain
    }

    /// The variable that selects the endpoints, if no flag does.
    pub fn endpoints_variable(&self, variables: &Variables) -> Option<&'static str> {
        let mut names = ["ETCDCTL_DISCOVERY_SRV", "ETCDCTL_ENDPOINTS"].into_iter();
        names.find(|name| !self.names_endpoints() && variables.path(&None, name).is_some())
    }

    fn service(&self, variables: &Variables) -> Result<Option<srv::Service>> {
        if self.names_endpoints() && self.discovery_srv.is_none() {
            return Ok(None);
        }
        let Some(domain) = variables.text(&self.discovery_srv, "ETCDCTL_DISCOVERY_SRV")? else {
            return Ok(None);
        };
        let name = "ETCDCTL_INSECURE_DISCOVERY";
        let is_insecure = variables.parsed(self.insecure_discovery, name, boolean)?;
        Ok(Some(srv::Service {
            domain,
            suffix: variables.text(&self.discovery_srv_name, "ETCDCTL_DISCOVERY_SRV_NAME")?,
            needs_tls: is_insecure == Some(false),
        }))
    }

    fn endpoints(&self, variables: &Variables, defaults: Defaults) -> Result<Vec<String>> {
        let mut endpoints = cli::items(&self.endpoints);
        if endpoints.is_empty() {
            let list = variables.text(&None, "ETCDCTL_ENDPOINTS")?;
            let list = list.unwrap_or_default();
            endpoints = cli::items(&list.split(',').map(str::to_owned).collect::<Vec<_>>());
        }
        if endpoints.iter().any(|endpoint| endpoint.contains('@')) {
            let text = "an endpoint contains no user; use --user and --password";
            return Err(cli::usage(text).into());
        }
        if endpoints.is_empty() {
            if !defaults.has_endpoint {
                let text = "there is no endpoint; set --endpoints or ETCDCTL_ENDPOINTS";
                return Err(cli::usage(text).into());
            }
            endpoints.push(ENDPOINT_DEFAULT.to_owned());
        }
        Ok(endpoints)
    }

    fn tls(&self, variables: &Variables) -> Result<TlsFlags> {
        let name = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY";
        let skips = variables.parsed(self.tls.insecure_skip_tls_verify, name, boolean)?;
        Ok(TlsFlags {
            cacert: variables.path(&self.tls.cacert, "ETCDCTL_CACERT"),
            cert: variables.path(&self.tls.cert, "ETCDCTL_CERT"),
            key: variables.path(&self.tls.key, "ETCDCTL_KEY"),
            insecure_skip_tls_verify: skips,
        })
    }

    fn user(&self, variables: &Variables) -> Result<Option<String>> {
        Ok(variables.text(&self.user, "ETCDCTL_USER")?)
    }

    fn security(&self, variables: &Variables) -> Result<Security> {
        let tls = self.tls(variables)?;
        let skips = tls.insecure_skip_tls_verify == Some(true);
        let name = "ETCDCTL_INSECURE_TRANSPORT";
        let is_insecure = variables.parsed(self.insecure_transport, name, boolean)?;
        let security = Security::new(tls.cacert, tls.cert, tls.key, skips)?;
        if is_insecure == Some(false) {
            return Ok(security.with_tls_by_default());
        }
        Ok(security)
    }

    fn credentials(&self, variables: &Variables) -> Result<Credentials> {
        if (self.auth_jwt_token.is_some() || self.user.is_none())
            && let Some(token) = variables.text(&self.auth_jwt_token, "ETCDCTL_AUTH_JWT_TOKEN")?
        {
            return Ok(Credentials::Token(token));
        }
        let Some(user) = self.user(variables)? else {
            if self.password_file.is_some() {
                let text = "--password-file needs a user: set --user or ETCDCTL_USER";
                return Err(cli::usage(text).into());
            }
            return Ok(Credentials::None);
        };
        let named = |name: &str, password| User { name: name.to_owned(), password };
        if let Some(file) = &self.password_file {
            std::fs::metadata(file)
                .with_context(|| format!("--password-file: cannot read {}", file.display()))?;
            let user = named(&user, Password::File(file.clone()));
            return Ok(Credentials::Users(vec![user]));
        }
        let with = |name: &str, password: &str| named(name, Password::Text(password.to_owned()));
        let password = variables.text(&self.password, "ETCDCTL_PASSWORD")?;
        let users = match (password, user.split_once(':')) {
            // The flag may have the password, or a name with a colon. This order sends no password
            // as part of a name, which a member logs, unless that password is wrong.
            (Some(variable), Some((name, password)))
                if self.user.is_some() && self.password.is_none() =>
            {
                vec![with(name, password), with(&user, &variable)]
            }
            (Some(password), _) => vec![with(&user, &password)],
            (None, Some(("", _) | (_, ""))) => return Ok(Credentials::None),
            (None, Some((name, password))) => vec![with(name, password)],
            (None, None) => {
                let text = "--user needs a password, and standard input is not a terminal: set ETCDCTL_PASSWORD, --password or --password-file, or write NAME:PASSWORD";
                let typed = prompt::password()?.ok_or_else(|| cli::usage(text))?;
                vec![with(&user, &typed)]
            }
        };
        Ok(Credentials::Users(users))
    }
}

/// Completes the `NAME[:PASSWORD]` of the plugin's `--login` from `ETCDCTL_PASSWORD` or a prompt, for a
/// command that runs in a Pod.
///
/// # Errors
/// There is no password.
pub fn with_password(login: &str) -> Result<String> {
    if login.contains(':') {
        return Ok(login.to_owned());
    }
    let password = match Variables::of_process().text(&None, "ETCDCTL_PASSWORD")? {
        Some(password) => password,
        None => prompt::password()?
            .context("--login has no password; set ETCDCTL_PASSWORD, or write NAME:PASSWORD")?,
    };
    Ok(format!("{login}:{password}"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    #[command(args_override_self = true)]
    struct Command {
        #[command(flatten)]
        connect: Flags,
    }

    /// Words in capitals are variables, without their prefix.
    fn resolve(line: &str) -> Result<Target> {
        let is_variable = |word: &&str| word.starts_with(char::is_uppercase);
        let (variables, flags): (Vec<_>, Vec<_>) = line.split_whitespace().partition(is_variable);
        let variables = variables.iter().map(|word| {
            let (name, value) = word.split_once('=').unwrap();
            (format!("ETCDCTL_{name}").into(), value.into())
        });
        let flags: Vec<String> = flags.into_iter().map(str::to_owned).collect();
        let command: Command = cli::parse(&flags)?;
        let defaults = Defaults::with_timeout(Duration::from_secs(7));
        command.connect.resolve(&Variables::of(variables), defaults)
    }

    #[test]
    fn the_scheme_and_then_the_tls_settings_choose_the_transport() {
        for (line, expected) in [
            ("", "127.0.0.1:2379"),
            ("ENDPOINTS=a:1,,https://b:2/", "a:1 https://b:2"),
            ("ENDPOINTS=a:1 --endpoints=b:2", "b:2"),
            ("ENDPOINTS=a:1 --endpoints=", "a:1"),
            ("DISCOVERY_SRV=a.invalid --endpoints=b:2", "b:2"),
            ("--endpoints=HTTP://a:1/path", "a:1"),
            ("--insecure-transport --endpoints a:1", "a:1"),
            ("--endpoints=a:1 --insecure-transport=false", "https://a:1"),
            ("--endpoints=a:1 INSECURE_TRANSPORT=0", "https://a:1"),
            ("--endpoints=http://a:1 INSECURE_TRANSPORT=0", "a:1"),
            ("ENDPOINTS=a:1 INSECURE_SKIP_TLS_VERIFY=t", "https://a:1"),
            ("ENDPOINTS=a:1 INSECURE_SKIP_TLS_VERIFY=t --insecure-skip-tls-verify=false", "a:1"),
            ("ENDPOINTS=a:1 CACERT=", "a:1"),
        ] {
            let endpoints = resolve(line).expect(line).endpoints;
            assert_eq!(endpoints.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn the_password_follows_the_name_unless_it_is_given_separately() {
        let shown = |line: &str| match &resolve(line).expect(line).login.credentials {
            Credentials::None => "none".to_owned(),
            Credentials::Token(token) => format!("token {token}"),
            Credentials::Users(users) => {
                let shown = users.iter().map(|user| match &user.password {
                    Password::Text(text) => format!("{} {text}", user.name),
                    Password::File(file) => format!("{} <{}", user.name, file.display()),
                });
                shown.collect::<Vec<_>>().join(", ")
            }
        };
        for (line, expected) in [
            ("PASSWORD=p", "none"),
            ("--user= USER=u:p", "none"),
            ("--user=u:", "none"),
            ("--user=u:p:q", "u p:q"),
            ("USER=u:p", "u p"),
            ("USER=v:q --user=u:p", "u p"),
            ("--user=u PASSWORD=p", "u p"),
            ("USER=u PASSWORD=q --password=p", "u p"),
            ("--user=u:v --password=p", "u:v p"),
            ("USER=u:v PASSWORD=p", "u:v p"),
            ("--user=u:v PASSWORD=p", "u v, u:v p"),
            ("USER=u PASSWORD=p --password-file=/", "u </"),
            ("--user=u:p --auth-jwt-token=t", "token t"),
            ("USER=u:p AUTH_JWT_TOKEN=t", "token t"),
            ("--user=u:p AUTH_JWT_TOKEN=t", "u p"),
        ] {
            assert_eq!(shown(line), expected, "{line}");
        }
    }

    #[test]
    fn a_timeout_is_the_flag_the_variable_or_the_default() {
        let target = resolve("--dial-timeout=1s DIAL_TIMEOUT=2s COMMAND_TIMEOUT=3s").unwrap();
        assert_eq!(target.dial_timeout, Duration::from_secs(1));
        assert_eq!(target.command_timeout, Duration::from_secs(3));
        let target = resolve("--dial-timeout=0").unwrap();
        assert_eq!(target.dial_timeout, Duration::from_secs(7));
    }

    #[test]
    fn an_error_names_the_setting_and_shows_no_secret() {
        for (line, expected) in [
            ("ENDPOINTS=http://u:SECRET@a:1", "contains no user"),
            ("DIAL_TIMEOUT=SECRET", "ETCDCTL_DIAL_TIMEOUT: expected"),
            ("INSECURE_TRANSPORT=no", "expected true or false"),
            ("--password-file=f", "needs a user"),
            ("USER=u --password-file=missing", "cannot read missing"),
            ("CERT=c USER=u:SECRET", "--cert and --key"),
        ] {
            let error = format!("{:#}", resolve(line).expect_err(line));
            assert!(error.contains(expected), "{line}: {error}");
            assert!(!error.contains("SECRET"), "{line}: {error}");
        }
        let target = resolve("--user=u:SECRET").unwrap();
        assert!(!format!("{target:?}").contains("SECRET"));
    }
}
