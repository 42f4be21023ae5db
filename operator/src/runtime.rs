//! The life of the process: connect to the API server, acquire the lease, reconcile, release the
//! lease.
//!
//! Each of several watched namespaces has its own lease, caches and controller, so that one that is
//! deleted, or managed by another operator, does not affect the others.

mod controller;
mod drain;
pub(crate) mod helm_test;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Context as _;
use futures::{FutureExt as _, StreamExt as _};
use kube::Client;
use manifests::{HostTemplate, PodUser, Settings};

use crate::QUORATE_VERSION;
use crate::backups;
use crate::context::Context;
use crate::flags::Flags;
use crate::http::{self, HttpState};
use crate::kubernetes::caches::Caches;
use crate::kubernetes::lease::{self, Leadership};
use crate::kubernetes::managed_fields;
use crate::kubernetes::nodes::NodeCache;

/// Runs the operator until `ended` returns the name of a signal.
///
/// An action in progress is then not completed: the next operator continues from the objects.
///
/// # Errors
/// The operator cannot start or has lost its only lease. The caller ends the process, because a new one
/// starts from the objects alone.
pub async fn run(flags: Flags, ended: impl Future<Output = &'static str>) -> anyhow::Result<()> {
    let member_host = HostTemplate::parse(&flags.member_host_template)?;
    let http_state = Arc::new(HttpState::default());
    let address = http::serve(flags.metrics_bind_address, Arc::clone(&http_state))
        .await
        .with_context(|| format!("cannot listen on {}", flags.metrics_bind_address))?;
    tracing::info!(
        version = QUORATE_VERSION,
        metrics = %address,
        namespaces = ?flags.namespaces,
        "quorate-operator starts"
    );
    let config = kube::Config::infer().await.context(
        "cannot find an API server: there is neither a ServiceAccount of a Pod nor a kubeconfig",
    )?;
    let settings = Settings {
        image_repository: flags.image_repository.clone(),
        member_host,
        migration_hosts: flags.migration_hosts.clone(),
        cluster_domain: flags.cluster_domain.trim_matches('.').to_owned(),
        pod_user: PodUser::default(),
        operator_namespace: config.default_namespace.clone(),
        operator_labels: flags.own_pod_labels.iter().cloned().collect(),
    };
    let client =
        managed_fields::client_without_them(config).context("no client for the API server")?;
    check_kinds(&client).await?;

    // An operator that waits for the lease is ready.
    http_state.ready.store(flags.leader_elect, Ordering::Release);
    if let Some(drain) = drain::Drain::of(&flags, &client, &settings.operator_namespace) {
        tokio::spawn(drain.report(Arc::clone(&http_state)));
    }
    let ended = ended.map(|signal| tracing::info!(signal, "ending")).shared();
    let (nodes, watch) = NodeCache::watch(&client);
    tokio::spawn(watch.collect::<()>());
    let manage = |namespace| {
        let client = client.clone();
        let settings = settings.clone();
        let http_state = Arc::clone(&http_state);
        manage(namespace, &flags, client, settings, nodes.clone(), http_state, ended.clone())
    };
    if flags.namespaces.len() <= 1 {
        return manage(flags.namespaces.first().map(String::as_str)).await;
    }
    let each = flags.namespaces.iter().map(|namespace| async {
        let namespace = namespace.as_str();
        while let Err(error) = manage(Some(namespace)).await {
            tracing::error!(namespace, "cannot manage the namespace; retrying: {error:#}");
            http_state.metrics.failure();
            tokio::select! {
                () = tokio::time::sleep(flags.leader_elect_retry_period) => {}
                () = ended.clone() => return,
            }
        }
    });
    futures::future::join_all(each).await;
    Ok(())
}

/// Acquires the lease for one namespace or for all, and reconciles until `ended`.
async fn manage(
    namespace: Option<&str>,
    flags: &Flags,
    client: Client,
    settings: Settings,
    nodes: NodeCache,
    http_state: Arc<HttpState>,
    ended: impl Future<Output = ()> + Clone,
) -> anyhow::Result<()> {
    let (leadership, mut held) = if flags.leader_elect {
        let namespace = flags.lease_namespace(namespace).unwrap_or(&settings.operator_namespace);
        let acquired = tokio::select! {
            acquired = lease::acquire(client.clone(), namespace, flags, identity()) => acquired,
            () = ended.clone() => return Ok(()),
        };
        let (leadership, held) =
            acquired.with_context(|| format!("cannot use the lease in namespace {namespace}"))?;
        (leadership, Some(held))
    } else {
        (Leadership::alone(), None)
    };
    tracing::info!(namespace, "acquired the lease");
    let _leading = http_state.metrics.lead(namespace);

    let (caches, triggers) = Caches::watch(&client, namespace, nodes);
    let context = Context::new(
        client,
        caches,
        settings,
        leadership,
        Arc::clone(&http_state),
        flags.concurrency,
    );
    let context = Arc::new(context);
    let lost = async {
        match &mut held {
            Some(held) => held.lost().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = backups::run(Arc::clone(&context), namespace) => anyhow::bail!("the watches of backups have ended"),
        () = controller::run(context, triggers) => anyhow::bail!("the watches have ended"),
        () = lost => anyhow::bail!("lost the lease: another operator holds it, or the API server cannot be reached"),
        () = ended => {}
    }
    // No action follows, so the next operator need not wait until the lease expires.
    if let Some(held) = held {
        held.release().await;
    }
    Ok(())
}

/// Without the CustomResourceDefinitions the operator can do nothing, so it exits with an error
/// instead of waiting.
async fn check_kinds(client: &Client) -> anyhow::Result<()> {
    let group = format!("{}/{}", crd::GROUP, crd::VERSION);
    let found = match client.list_api_group_resources(&group).await {
        Ok(found) => found.resources.into_iter().map(|resource| resource.name).collect(),
        Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
        Err(error) => {
            return Err(error).context("cannot list the kinds of the API server");
        }
    };
    for kind in ["quorateclusters", "quoratemembers"] {
        anyhow::ensure!(
            found.iter().any(|name| name == kind),
            "the API server has no kind {kind}.{}; install it with `kubectl apply --server-side -f crds/`, or with the chart",
            crd::GROUP
        );
    }
    Ok(())
}

/// The lease's holder identity: the Pod's name, and a part that differs from start to start.
fn identity() -> String {
    let host = std::env::var("POD_NAME")
        .or_else(|_| std::env::var("HOSTNAME"))
        .unwrap_or_else(|_| "quorate-operator".to_owned());
    let started = k8s_openapi::jiff::Timestamp::now().as_nanosecond();
    format!("{host}_{}_{started:x}", std::process::id())
}
