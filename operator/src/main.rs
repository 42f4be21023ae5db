//! The program `quorate-operator`: flags, log, runtime and signals.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use anyhow::Context as _;
use quorate_operator::flags::Flags;
use quorate_operator::{QUORATE_VERSION, check, reference, run};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words.iter().any(|word| word == "--version") {
        return print(&format!("quorate-operator {QUORATE_VERSION}\n"));
    }
    if let [word, url] = words.as_slice()
        && word == "check"
    {
        return match check(url) {
            Ok(()) => print("ready\n"),
            Err(complaint) => {
                eprintln!("quorate-operator: {complaint}");
                ExitCode::FAILURE
            }
        };
    }
    if let [word, topic] = words.as_slice()
        && word == "reference"
        && let Some(text) = reference::text(topic)
    {
        return print(&text);
    }
    let flags = match Flags::read(&words, &|name| std::env::var(name).ok()) {
        Ok(flags) => flags,
        Err(error) => error.exit(),
    };
    start_log(&flags);
    tls::install_for_libraries();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime
        .context("cannot start the runtime")
        .and_then(|runtime| runtime.block_on(run(flags, ended())));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn print(text: &str) -> ExitCode {
    use std::io::Write as _;
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn start_log(flags: &Flags) {
    let level = std::env::var("QUORATE_LOG").unwrap_or_else(|_| "info".to_owned());
    let filter = tracing_subscriber::EnvFilter::try_new(level)
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info"));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    if flags.log_json {
        log.json().flatten_event(true).init();
    } else {
        log.init();
    }
}

/// Waits for SIGTERM or SIGINT.
async fn ended() -> &'static str {
    use tokio::signal::unix::{SignalKind, signal};
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return std::future::pending().await;
    };
    tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    }
}
