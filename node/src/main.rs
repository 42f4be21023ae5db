//! `quorate`: without a subcommand it runs a member, as `etcd` does. It reads the configuration,
//! starts the log and calls [`run::run`].

mod config;
mod discover;
mod exit;
mod file;
mod flags;
mod help;
mod journal;
mod log;
mod mirror_member;
mod ports;
mod process_limits;
mod reference;
mod repair_settings;
mod review;
mod run;
mod security;
mod sources;
mod starting;
mod urls;
mod values;

use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

use clap::error::ErrorKind;
use server::config::{ANNOUNCED_VERSION, QUORATE_VERSION};

use crate::run::Stopped;

/// The commit of the source, if it was set for the build.
const COMMIT: Option<&str> = option_env!("QUORATE_COMMIT");

fn main() -> ExitCode {
    let arguments = std::env::args_os().skip(1).map(OsString::into_string);
    let arguments: Vec<String> = match arguments.collect() {
        Ok(arguments) => arguments,
        Err(argument) => return usage(&format!("the argument {argument:?} is not valid UTF-8")),
    };
    dispatch(&arguments)
}

fn dispatch(arguments: &[String]) -> ExitCode {
    match arguments.first().map(String::as_str) {
        Some("help") => match help::topic(&arguments[1..]) {
            Ok(help::Topic::Text(text)) => out(&text),
            Ok(help::Topic::Command(arguments)) => dispatch(&arguments),
            Err(error) => usage(&error.to_string()),
        },
        Some("completion") => match help::completion::script(&arguments[1..]) {
            Ok(script) => out(&script),
            Err(error) => command(Err(error), 2),
        },
        Some("manual") => command(help::manual::write(&arguments[1..]), 2),
        Some("reference") => match reference::text(&arguments[1..]) {
            Ok(text) => out(&text),
            Err(error) => usage(&error.to_string()),
        },
        Some("local") => command(local::main(&arguments[1..]), 2),
        Some("bench") => command(bench::main(&arguments[1..]), 2),
        Some("explain") => command(explain::main(&arguments[1..]), 2),
        Some("top") => command(top::main(&arguments[1..]), 2),
        Some("console") => command(console::main(&arguments[1..]), 2),
        Some("audit") => command(audit_search::main(&arguments[1..]), 2),
        Some("migrate") => {
            migrate::main(&arguments[1..], review::command_line, mirror_member::read)
                .unwrap_or_else(|error| command(Err(error), 2))
        }
        Some("repair") => command(repair::main(&arguments[1..], repair_settings::read), 2),
        Some("service") => {
            command(repair::service::main(&arguments[1..], repair_settings::read), 2)
        }
        // Like every other error of this command.
        Some("util") => command(util::main(&arguments[1..]), 1),
        Some(name @ ("grpc-proxy" | "gateway")) => usage(&format!(
            "the command {name} is not part of Quorate; run `etcd {name} start` with etcd's own program, which works in front of Quorate members"
        )),
        _ => member(arguments),
    }
}

/// Prints an error, or the text of `--help`. `usage_code` is the exit code for invalid flags.
fn command(result: anyhow::Result<()>, usage_code: u8) -> ExitCode {
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    let Some(usage) = error.downcast_ref::<clap::Error>() else {
        log::to_stderr(&format!("quorate: {error:#}"));
        return ExitCode::FAILURE;
    };
    let text = usage.render();
    match usage.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            out(&help::wrap::page(&text.to_string()))
        }
        _ => {
            log::to_stderr(text.to_string().trim_end());
            ExitCode::from(usage_code)
        }
    }
}

fn member(arguments: &[String]) -> ExitCode {
    platform::limit_unused_memory();
    let given = match flags::Given::from_arguments(arguments) {
        Ok(given) => given,
        Err(flags::Error::Help) => {
            return out(&help::of_program(&std::env::args_os().next().unwrap_or_default()));
        }
        Err(error) => return usage(&error.to_string()),
    };
    if given.bool("version") {
        return out(&format!(
            "etcd Version: {ANNOUNCED_VERSION}\nQuorate Version: {QUORATE_VERSION}\nGit SHA: {}\n",
            COMMIT.unwrap_or("unknown")
        ));
    }
    let mut warnings = Vec::new();
    let (mut config, shown_settings) = match read(given, &mut warnings) {
        Ok(read) => read,
        Err(error) => return usage(&format!("{error:#}")),
    };
    if let Err(error) = exit::prepare() {
        log::to_stderr(&format!("quorate: cannot handle signals: {error}"));
        return ExitCode::FAILURE;
    }
    if let Err(error) = log::start(&config.log) {
        return usage(&format!("{error:#}"));
    }
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    log_start(&config);
    // Only now, so that the logged configuration does not depend on how it was spelled.
    config.rpc.shown_settings = shown_settings;
    #[cfg(feature = "failpoints")]
    failpoint::start();
    match run::run(config) {
        Ok(Stopped::BySignal) => ExitCode::SUCCESS,
        // Not a failure, or a supervisor would start the member again and again.
        Ok(Stopped::Removed(reason)) => {
            tracing::warn!(
                error = "the member has been permanently removed from the cluster",
                "server error"
            );
            tracing::warn!(reason, "data-dir used by this member must be removed");
            log::to_stderr(&format!("quorate: {reason}"));
            ExitCode::SUCCESS
        }
        Err(error) => {
            tracing::error!(error = format!("{error:#}"), "the member has stopped with an error");
            log::to_stderr(&format!("quorate: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Logs the configuration with etcd's message and keys.
fn log_start(config: &config::Config) {
    let member = &config.member;
    let urls = |listeners: &[urls::Listen]| -> Vec<String> {
        listeners.iter().map(|listen| listen.url.clone()).collect()
    };
    tracing::info!(
        etcd_version = ANNOUNCED_VERSION,
        quorate_version = QUORATE_VERSION,
        git_sha = COMMIT.unwrap_or("unknown"),
        name = member.cluster.name,
        data_dir = %member.storage.data_dir.display(),
        wal_dir = %member.storage.wal_dir().display(),
        force_new_cluster = member.cluster.force_new_cluster,
        heartbeat_interval = ?member.raft.tick,
        election_timeout = ?member.raft.election_timeout(),
        snapshot_count = member.storage.snapshot_count,
        snapshot_catchup_entries = member.storage.snapshot_catchup_entries,
        max_wals = member.storage.max_wals,
        max_snapshots = member.storage.max_snapshots,
        initial_advertise_peer_urls = ?member.cluster.advertise_peer_urls,
        listen_peer_urls = ?urls(&config.listeners.peer),
        advertise_client_urls = ?member.cluster.advertise_client_urls,
        listen_client_urls = ?urls(&config.listeners.client),
        listen_metrics_urls = ?urls(&config.listeners.metrics),
        initial_cluster_state = if member.cluster.new_cluster { "new" } else { "existing" },
        initial_cluster_token = member.cluster.initial_cluster_token,
        quota_backend_bytes = member.storage.quota_bytes,
        max_request_bytes = member.requests.max_request_bytes,
        pre_vote = member.raft.pre_vote,
        max_learners = member.cluster.max_learners,
        // As in etcd, regardless of `--v2-deprecation`.
        v2_deprecation = "write-only",
        configuration = ?config,
        "starting an etcd server"
    );
}

/// Builds the configuration from all sources. Also returns the settings that the member shows.
fn read(
    given: flags::Given,
    warnings: &mut Vec<String>,
) -> anyhow::Result<(config::Config, rpc::ShownSettings)> {
    let given = sources::combine(given, warnings)?;
    let config = given.build_with_former_names(warnings, config::build)?;
    Ok((config, review::shown_settings(&given)))
}

/// Reports an invalid configuration; nothing was changed yet. The exit code is that of Go's flag
/// package.
fn usage(text: &str) -> ExitCode {
    log::to_stderr(&format!("quorate: {text}"));
    ExitCode::from(2)
}

/// Writes the whole output of a command. Its reader may have ended, as `head` does.
fn out(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            log::to_stderr(&format!("quorate: cannot write to standard output: {error}"));
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}
