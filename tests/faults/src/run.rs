//! One scenario with one program, inside its namespaces.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use local::slow_sync;
use testkit::Member;

use crate::application::Application;
use crate::diagnosis::Reports;
use crate::fault::{Injector, SyncDelay};
use crate::figures::Figures;
use crate::goals::EXPLAIN_S_MAX;
use crate::scenarios::{Fault, Program, Scenario};
use crate::site::Site;

/// The load before the fault. With the start of the sessions, it exceeds the five seconds after which
/// etcd takes a peer as active, and allows a removal.
const WARM_UP: Duration = Duration::from_secs(3);

/// The second of the fault in which its second step happens.
const SECOND_STEP_S: u64 = 10;

/// The seconds between two calls of `explain` when it is too late for the goal.
const LATE_EXPLAIN_INTERVAL_S: u64 = 5;

/// Runs a scenario, and leaves its logs and its record in `dir`.
pub(crate) fn run(
    scenario: &Scenario,
    program: Program,
    duration: Duration,
    dir: &Path,
) -> Result<Figures> {
    let mut site = Site::create(program.kind(), dir)?;
    let sync_delay = SyncDelay::default();
    let injector = Injector::new(scenario, &sync_delay, &mut site)?;
    let sick = scenario.sick.members();
    for (index, member) in site.members.iter_mut().enumerate() {
        if !sick.contains(&index) {
            member.spawn();
        }
    }
    let rest = move || {
        site.members[sick].iter_mut().for_each(Member::spawn);
        measure(scenario, site, injector, duration, dir)
    };
    if let Fault::SyncsTake(_) = scenario.fault {
        // The delay applies to the processes that `rest` starts.
        return slow_sync::run_varying(&|| sync_delay.get(), rest).context("cannot delay syncs")?;
    }
    rest()
}

fn measure(
    scenario: &Scenario,
    mut site: Site,
    mut injector: Injector,
    duration: Duration,
    dir: &Path,
) -> Result<Figures> {
    let endpoints = site.endpoints();
    let mut application = Application::start(&endpoints, dir)?;
    let leader = scenario.sick.leader();
    let ids: Vec<String> = application.ask(&format!("lead {leader}"))?;
    injector.fill(&mut application)?;
    application.execute("start")?;
    application.run_until(Instant::now() + WARM_UP)?;
    // A busy machine may have caused an election.
    application.execute(&format!("move {leader}"))?;

    injector.begin(&site, &mut application)?;
    application.execute("begin")?;
    let began = Instant::now();
    let mut reports = Reports::new(scenario.causes, &ids[scenario.sick.members()], began);
    for second in 1..duration.as_secs() {
        application.run_until(began + Duration::from_secs(second))?;
        if second < EXPLAIN_S_MAX || second % LATE_EXPLAIN_INTERVAL_S == 0 {
            reports.request(&endpoints, dir.join(format!("explain-{second:02}.json")))?;
        }
        if second == SECOND_STEP_S {
            injector.proceed(&site, &mut application)?;
        }
    }
    application.run_until(began + duration)?;
    let diagnosis = reports.finish()?;
    application.execute("end")?;
    injector.end(&mut site)?;

    let restarts = restart_exited(&mut site);
    let record: serde_json::Value = application.ask("report")?;
    fs::write(dir.join("record.json"), record.to_string())?;
    Ok(Figures::new(&serde_json::from_value(record)?, diagnosis, restarts))
}

/// Does what systemd or a kubelet would do. Returns the number of members that it has started.
fn restart_exited(site: &mut Site) -> usize {
    let mut restarts = 0;
    for member in &mut site.members {
        if member.exited().is_some() || !member.is_running() {
            member.spawn();
            restarts += 1;
        }
    }
    restarts
}
