//! One scenario with one program, inside its namespaces.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::application::Application;
use crate::diagnosis::{Diagnosis, Reports};
use crate::fault::Injector;
use crate::figures::Figures;
use crate::goals::EXPLAIN_S_MAX;
use crate::losses;
use crate::patroni::{self, Primary};
use crate::scenarios::{Program, Scenario};
use crate::site::Site;

/// The load before the fault. With the start of the sessions, it exceeds the five seconds after which
/// etcd takes a peer as active, and allows a removal.
const WARM_UP: Duration = Duration::from_secs(3);

/// The second of the fault in which a client compacts to the current revision. A fault that comes and
/// goes has then been back for two seconds.
const COMPACTION_S: u64 = 12;

/// The seconds between two calls of `explain` when it is too late for the goal.
const LATE_EXPLAIN_INTERVAL_S: u64 = 5;

/// Runs a scenario, and leaves its logs and its record in `dir`.
pub(crate) fn run(
    scenario: &Scenario,
    program: Program,
    duration: Duration,
    dir: &Path,
) -> Result<Figures> {
    let mut site = Site::create(program.kinds(), dir)?;
    let mut injector = Injector::new(scenario, &mut site)?;
    site.spawn(if scenario.fault.delays_syncs() { scenario.sick.members() } else { 0..0 })?;

    let mut application = Application::start(&site.endpoints(), dir)?;
    let leader = scenario.sick.leader();
    let ids: Vec<String> = application.ask(&format!("lead {leader}"))?;
    injector.fill(&mut application)?;
    let first_sick = scenario.sick.members().start;
    let mut urls: Vec<String> =
        site.members.iter().map(|member| member.client_url.clone()).collect();
    urls.rotate_left(first_sick);
    let mut primaries = patroni::start(&urls, dir)?;
    primaries.iter_mut().try_for_each(Primary::await_connection)?;
    application.execute(&format!("start {first_sick}"))?;
    primaries.iter_mut().try_for_each(Primary::take_leader_key)?;
    application.run_until(Instant::now() + WARM_UP)?;
    // A busy machine may have caused an election.
    application.execute(&format!("move {leader}"))?;

    injector.begin(&site, &mut application)?;
    application.execute("begin")?;
    primaries.iter_mut().try_for_each(Primary::advance)?;
    let diagnosis =
        endure(scenario, &mut site, &mut injector, &mut application, &ids, duration, dir)?;
    application.execute("end")?;
    primaries.iter_mut().try_for_each(Primary::advance)?;
    injector.end(&mut site)?;

    let restarts = site.restart_exited();
    let record: serde_json::Value = application.ask("report")?;
    fs::write(dir.join("record.json"), record.to_string())?;
    let outcomes = primaries.into_iter().map(|primary| Ok((primary.way, primary.finish()?)));
    let outcomes = outcomes.collect::<Result<Vec<_>>>()?;
    let record = serde_json::from_value(record)?;
    let losses = losses::count(&record, &outcomes, scenario.fault.is_steady());
    Ok(Figures { losses, ..Figures::new(&record, diagnosis, restarts) })
}

/// Takes the steps of each second of the fault.
fn endure(
    scenario: &Scenario,
    site: &mut Site,
    injector: &mut Injector,
    application: &mut Application,
    ids: &[String],
    duration: Duration,
    dir: &Path,
) -> Result<Diagnosis> {
    let began = Instant::now();
    let mut reports = Reports::new(scenario.causes, &ids[scenario.sick.members()], began);
    for second in 1..duration.as_secs() {
        application.run_until(began + Duration::from_secs(second))?;
        if second < EXPLAIN_S_MAX || second % LATE_EXPLAIN_INTERVAL_S == 0 {
            reports.request(&site.endpoints(), dir.join(format!("explain-{second:02}.json")))?;
        }
        injector.proceed(second, site, application)?;
        if second == COMPACTION_S {
            application.execute("compact")?;
        }
    }
    application.run_until(began + duration)?;
    reports.finish()
}
