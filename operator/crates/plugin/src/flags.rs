//! The flags that several commands share, and those of `status`, `explain`, `promote` and `recover`.

use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Status {
    pub name: Option<String>,
    /// Show the clusters of all namespaces
    #[arg(long, short = 'A')]
    pub all_namespaces: bool,
    #[command(flatten)]
    pub output: Output,
    #[command(flatten)]
    pub kubectl: KubectlFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Explain {
    pub name: String,
    #[command(flatten)]
    pub endpoints: Endpoints,
    /// Timeout for each member in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 2000, value_parser = cli::number(1..=60_000_u64))]
    pub timeout: u64,
    #[command(flatten)]
    pub output: Output,
    #[command(flatten)]
    pub kubectl: KubectlFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Promote {
    pub name: String,
    pub member: String,
    #[command(flatten)]
    pub endpoints: Endpoints,
    #[command(flatten)]
    pub kubectl: KubectlFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    pub name: String,
    /// The survivor: the member whose data is kept [default: prompt]
    #[arg(long, value_name = "MEMBER")]
    pub survivor: Option<String>,
    /// The cluster ID, which confirms the recovery [default: prompt]
    #[arg(long, value_name = "ID")]
    pub cluster_id: Option<String>,
    /// Confirm that unreachable members will never return, so that the recovery does not wait for their nodes
    #[arg(long)]
    pub others_are_gone: bool,
    #[command(flatten)]
    pub endpoints: Endpoints,
    /// How long to wait until the cluster is ready, in seconds; 0 only requests the recovery
    #[arg(long, value_name = "SECONDS", default_value_t = 900, value_parser = cli::number(0..=86_400_u64))]
    pub wait_timeout: u64,
    #[command(flatten)]
    pub kubectl: KubectlFlags,
}

#[derive(Debug, Args)]
pub(crate) struct Output {
    /// Print JSON instead of text
    #[arg(long, short, value_name = "json", value_parser = ["json"], hide_possible_values = true)]
    output: Option<String>,
}

impl Output {
    pub(crate) fn is_json(&self) -> bool {
        self.output.is_some()
    }
}

#[derive(Debug, Args)]
pub(crate) struct Endpoints {
    /// Client endpoints, host:port, separated by commas, if this machine reaches the members directly
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    endpoints: Vec<String>,
    #[command(flatten)]
    pub login: Login,
    #[command(flatten)]
    tls: connect::TlsFlags,
}

impl Endpoints {
    /// The endpoints without surrounding spaces; empty ones are ignored.
    pub(crate) fn list(&self) -> Vec<String> {
        cli::items(&self.endpoints)
    }

    /// The flags for a direct connection, which etcdctl's variables complete.
    pub(crate) fn connect_flags(&self) -> connect::Flags {
        connect::Flags {
            endpoints: self.endpoints.clone(),
            user: self.login.login.clone(),
            tls: self.tls.clone(),
            ..connect::Flags::default()
        }
    }
}

/// etcdctl's `--user`, which here is a flag of kubectl.
#[derive(Args)]
pub(crate) struct Login {
    /// The user of the store, with spec.auth; without a password here it is ETCDCTL_PASSWORD, or is prompted for
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    login: Option<String>,
}

impl Login {
    /// `NAME:PASSWORD`, if there is a user.
    pub(crate) fn with_password(&self) -> anyhow::Result<Option<String>> {
        self.login.as_deref().map(connect::with_password).transpose()
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login").finish_non_exhaustive()
    }
}

/// Flags that are passed on to kubectl.
#[derive(Debug, Args)]
#[command(next_help_heading = "Flags of kubectl")]
pub(crate) struct KubectlFlags {
    /// The namespace [default: that of the context]
    #[arg(long, short, value_name = "NAME")]
    namespace: Option<String>,
    /// The context of the kubeconfig
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// The kubeconfig [default: $KUBECONFIG or ~/.kube/config]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<String>,
    /// The cluster of the kubeconfig
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The user of the kubeconfig
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The user to impersonate
    #[arg(long = "as", value_name = "NAME")]
    impersonate: Option<String>,
    /// Timeout of one request, such as 10s
    #[arg(long, value_name = "TIME")]
    request_timeout: Option<String>,
}

impl KubectlFlags {
    /// The flags that are on the command line.
    pub(crate) fn given(&self) -> Vec<String> {
        let flags = [
            ("namespace", &self.namespace),
            ("context", &self.context),
            ("kubeconfig", &self.kubeconfig),
            ("cluster", &self.cluster),
            ("user", &self.user),
            ("as", &self.impersonate),
            ("request-timeout", &self.request_timeout),
        ];
        let given = flags
            .into_iter()
            .filter_map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)));
        given.collect()
    }

    /// Whether `--name=value` is a flag of kubectl.
    pub(crate) fn contain(flag: &str) -> bool {
        let all = Self::augment_args(clap::Command::new("kubectl"));
        let name = flag.trim_start_matches('-').split('=').next();
        all.get_arguments().any(|flag| flag.get_long() == name)
    }
}
