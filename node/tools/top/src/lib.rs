//! `quorate top`: how the members do, what fills the store, and who loads it.
//!
//! ```text
//!   Quorate members ─▶ members: the Usage service ─┐
//!   etcd ────────────▶ scan: ranges ───────────────┼─▶ usage::Report ─┬─▶ text or JSON
//!   a snapshot file ─▶ scan: records ──────────────┘                  │
//!   all members ─────▶ `explain`, and activity from metrics ─▶ Health ┘
//! ```
//!
//! The console uses the same [`observe`] and [`HealthHistory`]. The crate changes nothing.
#![forbid(unsafe_code)]

mod activity;
mod buckets;
mod events;
mod health;
mod health_text;
mod live;
mod members;
mod pages;
mod scan;
mod text;

use std::io::{self, IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{CommandFactory as _, Parser};
use connect::{Defaults, Session, Variables};
use serde_json::Value;
use usage::Order;

pub use activity::Activity;
pub use health::{HealthHistory, Readings, unix_ms};
pub use members::{Observed, observe};
pub use scan::ranges as scan_ranges;

/// The timeouts without a flag or a variable. A page of a scan can take seconds.
pub const DEFAULTS: Defaults = Defaults {
    has_endpoint: true,
    dial_timeout: Duration::from_secs(2),
    command_timeout: Duration::from_secs(10),
};

/// Must be raised when a key of the JSON is removed or changes its meaning.
const JSON_VERSION: u32 = 1;

/// Shows how the members do, what fills the store and who loads it.
///
/// On a terminal the command refreshes until you press q. Of etcd or a snapshot file it shows the space,
/// from one scan. It changes nothing and shows no values.
#[derive(Debug, Parser)]
#[command(name = "quorate top", args_override_self = true, verbatim_doc_comment)]
struct Flags {
    /// Scan this snapshot file, or the database of a stopped member, instead of a cluster
    #[arg(long, value_name = "FILE", conflicts_with = "endpoints")]
    snapshot: Option<PathBuf>,
    /// Print all tables once, also on a terminal
    #[arg(long)]
    once: bool,
    /// Print once, as JSON with all rows
    #[arg(long)]
    json: bool,
    /// Rates are those of about this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = cli::number(1..=usage::WINDOW_SECONDS_MAX))]
    window: u32,
    /// Rows of each table
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = cli::number(1..=1000_usize))]
    rows: usize,
    /// Sort the load by this; time is the sum of the calls' durations
    #[arg(long, value_name = "BY", default_value = "requests", value_parser = orders())]
    sort: Order,
    #[command(flatten)]
    connect: connect::Flags,
}

fn orders() -> impl TypedValueParser<Value = Order> {
    PossibleValuesParser::new(Order::ALL.map(Order::name)).try_map(|name| {
        Order::ALL.into_iter().find(|order| order.name() == name).ok_or("unknown order")
    })
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `top`.
///
/// # Errors
/// Invalid flags, an invalid file, or no member returns its usage or its keys.
pub fn main(arguments: &[String]) -> Result<()> {
    let flags: Flags = cli::parse(arguments)?;
    if let Some(file) = &flags.snapshot {
        let space = scan::file(file, &mut progress);
        clear_progress();
        let mut observed = Observed::default();
        observed.report.space = Some(space?);
        return print(&flags, observed, Value::Null);
    }
    let session = Session::new(flags.connect.resolve(&Variables::of_process(), DEFAULTS)?);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot create the tokio runtime")?;
    let result = runtime.block_on(run(&flags, session));
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    result
}

async fn run(flags: &Flags, session: Session) -> Result<()> {
    let is_live = live::has_terminal() && !flags.once && !flags.json;
    let observed = match observe(&session, flags.window).await {
        Ok(observed) if is_live && observed.report.load.is_some() => {
            return live::show(&session, flags, observed).await;
        }
        Err(error) if flags.json => return Err(error),
        observed => observed,
    };
    // The health comes first, since the usage is late or missing during an outage.
    let mut health = HealthHistory::default();
    health.refresh(&session).await;
    let health = health.to_json();
    // If no member was reached at all, the error says enough.
    let is_about_member = |finding: &Value| finding["member"].is_string();
    let has_news =
        observed.is_ok() || events::list(&health["findings"]).iter().any(is_about_member);
    if !flags.json && has_news {
        write(&health_text::render(&health, unix_ms(), flags.rows, false))?;
    }
    let mut observed = observed?;
    if observed.report.load.is_none() {
        let space = scan::ranges(&session, &mut progress).await;
        clear_progress();
        observed.report.space = Some(space?);
    } else {
        // With another client that asks, a further scan may always be running.
        let waited = std::time::Instant::now();
        while let Some(percent) = observed.report.scan_percent
            && observed
                .report
                .space
                .as_ref()
                .is_none_or(|space| space.age_seconds > waited.elapsed().as_secs())
        {
            progress(percent);
            observed = observe(&session, flags.window).await?;
        }
        clear_progress();
    }
    print(flags, observed, health)
}

/// Prints the usage; as JSON, together with the health.
fn print(flags: &Flags, mut observed: Observed, health: Value) -> Result<()> {
    observed.sort(flags.sort);
    if !flags.json {
        return write(&text::render(&observed, flags.rows, false));
    }
    let mut value = observed.to_json();
    value["health"] = health;
    value["version"] = JSON_VERSION.into();
    write(&format!("{value:#}\n"))
}

/// A closed pipe is not an error.
fn write(text: &str) -> Result<()> {
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

fn progress(percent: u32) {
    let bar = "#".repeat(percent.min(100) as usize * 2 / 5);
    on_terminal(&format!("\rscanning [{bar:<40}] {percent:>3} %"));
}

fn clear_progress() {
    on_terminal("\r\x1b[K");
}

fn on_terminal(text: &str) {
    if io::stderr().is_terminal() {
        let _ = io::stderr().write_all(text.as_bytes());
    }
}
