//! Flags of the operator. Each is also `QUORATE_<FLAG>` in the environment, with `_` for `-`.

use std::net::SocketAddr;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::error::ErrorKind;
use clap::{ArgAction, CommandFactory as _, FromArgMatches as _, Parser};

/// Manages QuorateCluster objects.
#[derive(Debug, Clone, PartialEq, Eq, Parser)]
#[command(
    name = "quorate-operator",
    args_override_self = true,
    after_help = "Each flag is also QUORATE_<FLAG> in the environment, with _ for -. QUORATE_LOG sets the level of the log."
)]
pub struct Flags {
    /// Watch only these namespaces, separated by commas [default: all]
    #[arg(long = "namespace", value_name = "NAME", value_delimiter = ',')]
    pub namespaces: Vec<String>,
    /// Host of a member; {member}, {service}, {namespace}, and {loopback}, an address in 127.0.0.0/8
    /// for members that are processes of this machine. With TLS, hosts other than the default must be
    /// in spec.tls.extraNames
    #[arg(long, value_name = "TEMPLATE", default_value = "{member}.{service}.{namespace}.svc")]
    pub member_host_template: String,
    /// Hosts of etcd outside a cluster's namespace that its spec.migration may use, separated by
    /// commas; each may have one *
    #[arg(long = "migration-host", value_name = "PATTERN", value_delimiter = ',')]
    pub migration_hosts: Vec<String>,
    /// DNS domain of the Kubernetes cluster, by which a migration recognizes full names of Services
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
    /// Image of clusters that name none, without a tag. The default is never pulled, so the nodes must
    /// have it
    #[arg(long, value_name = "NAME", default_value = "unpublished.invalid/quorate/quorate")]
    pub image_repository: String,
    /// Labels of the operator's Pods, separated by commas, by which the NetworkPolicies of clusters
    /// admit it [default: they admit its whole namespace]
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = label)]
    pub own_pod_labels: Vec<(String, String)>,
    /// PodDisruptionBudget of the operator's Pods, in its namespace. If it blocks the drain of
    /// --own-node, the operator reports that it is not ready, so that it can be evicted
    #[arg(long, value_name = "NAME", requires = "own_node")]
    pub own_budget: Option<String>,
    /// Time for which --own-budget may block a drain
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds)]
    pub own_budget_timeout: Duration,
    /// Node of the operator's Pod
    #[arg(long, value_name = "NAME")]
    pub own_node: Option<String>,
    /// Where /metrics, /healthz and /readyz are served
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
    pub metrics_bind_address: SocketAddr,
    /// Only one of several operators acts: the one that holds the lease
    #[arg(
        long, value_name = "BOOL", action = ArgAction::Set, default_value = "true",
        num_args = 0..=1, require_equals = true, default_missing_value = "true"
    )]
    pub leader_elect: bool,
    /// Namespace of the lease [default: one lease in each of --namespace, or the operator's own]
    #[arg(long, value_name = "NAME")]
    pub leader_elect_namespace: Option<String>,
    /// Name of the lease [default: quorate-operator; with --namespace quorate-operator-of-namespace,
    /// which an operator for all namespaces respects]
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub leader_elect_name: String,
    /// Lifetime of the lease after its last renewal, by default 10 more than
    /// --leader-elect-renew-deadline
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    leader_elect_lease_duration: Option<Duration>,
    /// The leader stops acting this long after its last renewal
    // A standby sees the last renewal within a retry period, and takes the lease after its duration:
    // at most 19 s after the loss of the leader. The rest of the promised 30 is for the caches, and for
    // the polls of a member that was lost with the same node.
    #[arg(long, value_name = "SECONDS", default_value = "7", value_parser = seconds)]
    pub leader_elect_renew_deadline: Duration,
    /// Time between two attempts to take or renew the lease
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = seconds)]
    pub leader_elect_retry_period: Duration,
    /// Clusters of one namespace that are reconciled at the same time
    #[arg(long, value_name = "NUMBER", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..))]
    pub concurrency: u16,
    /// Format of the log
    #[arg(
        long = "log-format", value_name = "FORMAT", action = ArgAction::Set, default_value = "json",
        value_parser = PossibleValuesParser::new(["json", "text"]).map(|format| format == "json")
    )]
    pub log_json: bool,
}

/// Time from the moment at which a leader stops acting until another operator may act: longer than
/// [`ACT`].
pub const MARGIN: Duration = Duration::from_secs(10);

/// Time limit of every action, and of every read before one. Only compaction and defragmentation of
/// a full database may take longer: two operators may do these at once.
pub(crate) const ACT: Duration = Duration::from_millis(9500);

/// Name of the lease of operators for a single namespace, in that namespace. Only one of them acts,
/// whatever the names of their Helm releases, and an operator for all namespaces leaves the
/// namespace to them.
pub(crate) const NAMESPACE_LEASE: &str = "quorate-operator-of-namespace";

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let number = text.trim_end_matches('s').parse();
    number.map(Duration::from_secs).map_err(|_| "expected a number of seconds")
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let pair = text.split_once('=').filter(|(key, _)| !key.trim().is_empty());
    let (key, value) = pair.ok_or("expected a label such as app=quorate-operator")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

impl Flags {
    /// Reads flags and environment variables; a flag has precedence.
    ///
    /// # Errors
    /// An unknown flag, a missing or an invalid value, or a request for the help text.
    pub fn read(
        words: &[String],
        environment: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Self, clap::Error> {
        let mut command = Self::command().no_binary_name(true);
        let variables = command.get_arguments().filter_map(|arg| {
            let flag = arg.get_long()?;
            let name = format!("--{flag}");
            let is_given = |word: &String| word.split('=').next() == Some(name.as_str());
            if words.iter().any(is_given) {
                return None;
            }
            let variable = format!("QUORATE_{}", flag.to_uppercase().replace('-', "_"));
            Some(format!("--{flag}={}", environment(&variable)?))
        });
        // The last value of a flag counts.
        let words: Vec<String> = variables.chain(words.iter().cloned()).collect();
        let mut matches = command.try_get_matches_from_mut(words)?;
        let mut flags = Self::from_arg_matches_mut(&mut matches)?;

        // An empty name is none.
        flags.namespaces.retain(|name| !name.is_empty());
        flags.namespaces.sort();
        flags.namespaces.dedup();
        flags.leader_elect_namespace = flags.leader_elect_namespace.filter(|name| !name.is_empty());
        if flags.namespaces.len() > 1 && flags.leader_elect_namespace.is_some() {
            let text = "--leader-elect-namespace cannot be used with several namespaces, because each has its own lease; remove the flag";
            return Err(command.error(ErrorKind::ArgumentConflict, text));
        }
        if flags.leader_elect_name.is_empty() {
            flags.leader_elect_name = match flags.namespaces[..] {
                [] => "quorate-operator".to_owned(),
                _ => NAMESPACE_LEASE.to_owned(),
            };
        }
        let retry = flags.leader_elect_retry_period;
        let renew = flags.leader_elect_renew_deadline;
        let lease = flags.lease_duration();
        if retry >= renew || renew > lease.saturating_sub(MARGIN) {
            let text = format!(
                "--leader-elect-retry-period must be shorter than --leader-elect-renew-deadline, and that shorter than \
                 --leader-elect-lease-duration by at least {MARGIN:?}; they are {retry:?}, {renew:?} and {lease:?}"
            );
            return Err(command.error(ErrorKind::ValueValidation, text));
        }
        Ok(flags)
    }

    /// The time after its last renewal at which the lease expires.
    pub(crate) fn lease_duration(&self) -> Duration {
        let shortest = self.leader_elect_renew_deadline.saturating_add(MARGIN);
        self.leader_elect_lease_duration.unwrap_or(shortest)
    }

    /// The namespace of the lease for a watched namespace, or for all; `None`: the operator's own.
    pub(crate) fn lease_namespace<'a>(&'a self, watched: Option<&'a str>) -> Option<&'a str> {
        self.leader_elect_namespace.as_deref().or(watched)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(words: &[&str]) -> Result<Flags, clap::Error> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        Flags::read(&words, &|name| {
            (name == "QUORATE_NAMESPACE").then(|| "from-environment".to_owned())
        })
    }

    #[test]
    fn a_flag_goes_before_the_environment_and_that_before_the_default() {
        let flags = read(&[]).expect("defaults are sound");
        assert_eq!(flags.namespaces, ["from-environment"]);
        assert!(flags.leader_elect);
        let flags = read(&["--namespace=b,a,b", "--leader-elect=false", "--concurrency", "3"])
            .expect("all are ours");
        assert_eq!(flags.namespaces, ["a", "b"]);
        assert!(!flags.leader_elect);
        assert_eq!(flags.concurrency, 3);
    }

    #[test]
    fn operators_of_one_namespace_agree_on_one_lease() {
        let lease = |words: &[&str]| {
            let flags = read(words).expect("all are ours");
            let namespace = flags.lease_namespace(flags.namespaces.first().map(String::as_str));
            (namespace.map(str::to_owned), flags.leader_elect_name)
        };
        let of = |namespace: &str, name: &str| (Some(namespace.to_owned()), name.to_owned());
        assert_eq!(lease(&["--namespace=shop"]), of("shop", NAMESPACE_LEASE));
        assert_eq!(
            lease(&["--namespace=", "--leader-elect-namespace=system"]),
            of("system", "quorate-operator")
        );
    }

    #[test]
    fn the_lease_outlasts_the_deadline_by_the_longest_action() {
        let seconds = |words: &[&str]| read(words).expect("valid").lease_duration().as_secs();
        assert_eq!(seconds(&[]), 17);
        assert_eq!(seconds(&["--leader-elect-renew-deadline=20"]), 30);
        assert_eq!(seconds(&["--leader-elect-lease-duration=60"]), 60);
    }

    #[test]
    fn what_cannot_be_taken_is_named() {
        let error = |words: &[&str]| read(words).expect_err("wrong").to_string();
        assert!(error(&["--colour=red"]).contains("'--colour'"));
        assert!(error(&["--concurrency=0"]).contains("'0' for '--concurrency <NUMBER>'"));
        assert!(error(&["--leader-elect-lease-duration=16"]).contains("at least 10s"));
        assert!(error(&["--own-budget=a"]).contains("--own-node"));
        assert!(
            error(&["--namespace=a,b", "--leader-elect-namespace=c"]).contains("its own lease")
        );
        assert!(error(&["--namespace"]).contains("a value is required for '--namespace <NAME>'"));
    }

    #[test]
    fn help_names_every_flag_with_its_default() {
        let help = read(&["--help"]).expect_err("a text").to_string();
        assert!(help.contains("--leader-elect-lease-duration <SECONDS>"));
        assert!(help.contains("[default: 7]"));
    }
}
