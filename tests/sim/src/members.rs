//! The processes of the members: their command lines, their restarts, and what their exits and log
//! lines mean.

use std::path::Path;
use std::rc::Rc;

use platform::Disk as _;
use simkernel::{Ambush, Command, End, Machine, MachineId};

use crate::cluster::{CLIENT_PORT, DATA, Node, PEER_PORT, Stage, WAL, peer_url};
use crate::properties::Observation;
use crate::settings::{DRIFT_PPM_MAX, SMALL_QUOTA_BYTES};
use crate::world::World;
use crate::{Breakage, FAULTS_TO_US, MILLISECOND_US, SECOND_US};

/// Longest time until a member that has ended by itself is started again.
const RESTART_US: u64 = 2 * SECOND_US;

/// Parts of log lines that only a bug or a damaged file can cause.
const ALARMING_LINES: &[&str] = &[
    "panicked",
    "data inconsistency",
    "stale records",
    "two processes run as this member",
    "differs from the records",
];

/// The same for lines that a damaged database causes. A successful repair would hide that the member
/// has broken its own files.
const DAMAGE_LINES: &[&str] = &["the database is damaged", "its damaged database"];

/// The reasons for which a member with a damaged database ends: it cannot start or has no peers, or
/// its log has grown too long.
const EXIT_LINES: &[&str] = &["The automatic repair has failed", "as much as a start can read"];

/// Adds the first members, and starts them.
pub(crate) fn start_cluster(world: &Rc<World>) {
    for _ in 0..world.settings.members {
        let machine = add_machine(world);
        world.cluster.borrow_mut().node(machine).stage = Stage::Supervised;
        world.spawn(start_after(world.clone(), machine, world.between(0..200 * MILLISECOND_US)));
    }
}

/// Adds a machine with an empty disk.
pub(crate) fn add_machine(world: &World) -> MachineId {
    let drift_ppm = match world.options.breakage {
        Breakage::FastClock => 1_000_000,
        _ => world.between(0..2 * DRIFT_PPM_MAX) as i64 - DRIFT_PPM_MAX as i64,
    };
    let sync_ns = world.settings.sync_us * 1000;
    let mut machine = Machine::default();
    machine.clock.drift_ppm = drift_ppm;
    machine.cores = world.pick(&[1, 2, 2, 4]);
    machine.sync_ns = sync_ns / 4..sync_ns;
    machine.observed = Some(WAL);
    machine.disk.set_ignore_syncs(world.options.breakage == Breakage::NoSync);
    // Some first starts are interrupted.
    let may_have_faults = world.now_us() >= world.settings.calm_until_us();
    if world.one_in(12) && world.options.breakage == Breakage::Nothing && may_have_faults {
        machine.ambush = Some(Ambush { prefix: DATA, from: None, after: world.between(0..40) });
    }
    let node = Node { disk: machine.disk.clone(), ..Node::default() };
    let mut kernel = world.kernel.borrow_mut();
    let added = kernel.add_machine(machine);
    for other in 0..added {
        kernel.link(added, other).delay_ns = world.settings.delay_us * 1000;
        kernel.link(other, added).delay_ns = world.settings.delay_us * 1000;
    }
    world.cluster.borrow_mut().nodes.insert(added, node);
    added
}

/// Starts a member after this time and after its faults, unless it runs or has retired by then.
pub(crate) async fn start_after(world: Rc<World>, machine: MachineId, us: u64) {
    let down_us = || {
        let until_us = world.cluster.borrow().nodes[&machine].down_until_us.min(FAULTS_TO_US);
        until_us.saturating_sub(world.now_us())
    };
    world.sleep(us).await;
    while down_us() > 0 {
        world.sleep(down_us()).await;
    }
    let mut cluster = world.cluster.borrow_mut();
    let has_disk_errors = cluster.has_disk_errors(machine);
    let node = cluster.node(machine);
    if node.stage != Stage::Supervised || node.started_us.is_some() {
        return;
    }
    node.started_us = Some(world.now_us());
    node.has_disk_errors = has_disk_errors;
    node.damage.may_exit = false;
    node.damage.is_repaired = false;
    node.known_change = world.properties.borrow().logs.last_change_but_one(machine);
    world.headline(format_args!("n{machine} starts"));
    let command = command(&world, machine);
    let started = world.kernel.borrow_mut().start(machine, &world.subject.program, &command);
    started.expect("the host has memory for a process");
}

/// Sends a signal to a member that runs.
pub(crate) fn signal(world: &World, machine: MachineId, signal: i32) {
    if world.kernel.borrow().is_running(machine) {
        world.cluster.borrow_mut().node(machine).signal = Some(signal);
        world.kernel.borrow_mut().signal(machine, signal);
    }
}

/// Switches the machine of a member off, whether or not the member runs.
pub(crate) fn cut_power(world: &World, machine: MachineId) {
    let disk = world.cluster.borrow().nodes[&machine].disk.clone();
    if world.kernel.borrow().is_running(machine) {
        world.cluster.borrow_mut().node(machine).signal = Some(libc::SIGKILL);
    }
    world.kernel.borrow_mut().cut_power(machine);
    // What is left of the log is durable.
    let mut properties = world.properties.borrow_mut();
    properties.logs.on_end(machine);
    world.check(properties.on_sync(machine, &disk, None, world.now_us()));
}

/// Checks that a member had a reason to end, and restarts it.
pub(crate) fn on_end(world: &Rc<World>, machine: MachineId, end: &End) {
    world.headline(format_args!("n{machine} has ended: {end:?}"));
    world.properties.borrow_mut().logs.on_end(machine);
    let is_log_blocked = world.kernel.borrow_mut().machine(machine).log_room.is_some();
    let mut cluster = world.cluster.borrow_mut();
    let node = cluster.node(machine);
    // The line with its reason may never have arrived.
    node.damage.may_exit |= is_log_blocked && node.damage.is_pending;
    let signal = node.signal.take();
    node.started_us = None;
    node.ended_us = world.now_us();
    // A join fails if the peers do not answer, or if the membership has changed.
    let has_log = has_log(node);
    let may_fail = node.has_disk_errors || node.is_lost || node.may_be_removed || !has_log;
    let has_reason = match end {
        End::Exit(0) => signal.is_some() || node.may_be_removed,
        End::Exit(1) => may_fail || node.damage.may_exit,
        End::Signal(ended_by) => signal == Some(*ended_by),
        _ => false,
    };
    if !has_reason {
        world.violate("exit", format!("n{machine} has ended without a reason: {end:?}"));
    }
    if !node.is_lost {
        let may_be_damaged = node.damage.is_in(&node.disk);
        let disk = node.disk.copy();
        world.observe(Observation::Store { machine, disk, revision_min: 0, may_be_damaged });
    }
    if signal.is_none() && *end == End::Exit(0) {
        world.reach("removed member has ended");
        node.stage = Stage::Retired;
    }
    let pause_us = if signal.is_some() { 0 } else { world.between(RESTART_US / 4..RESTART_US) };
    world.spawn(start_after(world.clone(), machine, pause_us));
}

/// Takes a line of a member's standard error.
pub(crate) fn on_log_line(world: &World, machine: MachineId, line: &str) {
    let level = line.split('"').nth(3).filter(|_| line.starts_with('{')).unwrap_or("error");
    let message = line.split_once("\"msg\":").map_or(line, |(_, message)| message);
    let is_election = message.contains("became leader at term");
    if is_election || level == "error" {
        world.headline(format_args!("n{machine} {level}: {message}"));
    } else {
        world.line(format_args!("n{machine} {level}: {message}"));
    }
    let mut cluster = world.cluster.borrow_mut();
    if is_election {
        cluster.leader = Some(machine);
    }
    if let Some(awaited) = &mut cluster.awaited_line
        && message.split("\",").next().is_some_and(|text| text.contains(awaited.part))
    {
        awaited.logged_by = Some(machine);
        awaited.waker.wake_by_ref();
    }
    let node = cluster.node(machine);
    if level != "info"
        && let Some(part) = ALARMING_LINES.iter().find(|part| message.contains(**part))
        && (!node.is_lost || *part == "panicked")
    {
        world.violate("log", format!("n{machine} logs {message}"));
    }
    let has_any =
        |parts: &[&str]| level != "info" && parts.iter().any(|part| message.contains(part));
    if has_any(DAMAGE_LINES) || has_any(EXIT_LINES) {
        if !node.is_lost && !node.damage.has_occurred {
            world.violate("log", format!("n{machine} logs {message}"));
        }
        node.damage.begin(None);
        node.damage.may_exit |= has_any(EXIT_LINES);
    }
    node.damage.is_repaired |= message.starts_with("\"repaired the database");
    if message.starts_with("\"switched to configuration") {
        node.logged_members = ["incoming: Configuration { voters: {", " learners: {"]
            .map(|before| numbers_after(message, before));
    }
    if message.contains("is starting a new election") {
        let members = node.logged_members.clone();
        let known = node.known_change;
        world.observe(Observation::Campaign { machine, members, known });
    }
}

fn numbers_after(message: &str, before: &str) -> Vec<u64> {
    let list = message.split_once(before).and_then(|(_, rest)| rest.split('}').next());
    let numbers = list.unwrap_or_default().split(", ").filter_map(|number| number.parse().ok());
    let mut numbers: Vec<u64> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

fn has_log(node: &Node) -> bool {
    let names = node.disk.read_dir(Path::new(WAL)).unwrap_or_default();
    names.iter().any(|name| name.ends_with(".wal"))
}

fn command(world: &World, machine: MachineId) -> Command {
    let settings = &world.settings;
    let is_founder = machine <= settings.members;
    let urls: Vec<(MachineId, String)> = if is_founder {
        (1..=settings.members).map(|machine| (machine, peer_url(machine, 0))).collect()
    } else {
        let properties = world.properties.borrow();
        let seats = properties.logs.membership().seats.values();
        seats.map(|seat| (seat.machine, seat.url.clone())).collect()
    };
    let own_url = urls.iter().find(|(of, _)| *of == machine);
    let own_url = own_url.map_or(peer_url(machine, 0), |(_, url)| url.clone());
    let urls: Vec<String> = urls.iter().map(|(machine, url)| format!("n{machine}={url}")).collect();
    let mut arguments = vec![
        "quorate".to_owned(),
        format!("--name=n{machine}"),
        format!("--data-dir={DATA}"),
        format!("--listen-client-urls=http://0.0.0.0:{CLIENT_PORT}"),
        format!("--listen-peer-urls=http://0.0.0.0:{PEER_PORT}"),
        format!("--advertise-client-urls=http://10.0.0.{machine}:{CLIENT_PORT}"),
        format!("--initial-advertise-peer-urls={own_url}"),
        format!("--initial-cluster={}", urls.join(",")),
        format!("--initial-cluster-state={}", if is_founder { "new" } else { "existing" }),
        format!("--quota-backend-bytes={}", settings.quota_bytes.unwrap_or(0)),
        // With a limit, the workload of space would rarely reach the alarm.
        format!(
            "--auto-limit={}",
            settings.quota_bytes != Some(SMALL_QUOTA_BYTES)
                && world.options.breakage != Breakage::NoLimit
        ),
        "--max-learners=8".to_owned(),
        "--bcrypt-cost=4".to_owned(),
    ];
    arguments.extend(settings.flags.iter().map(|(name, value)| format!("--{name}={value}")));
    let address = |name: &str| {
        let address = world.subject.limits.get(name);
        *address.unwrap_or_else(|| panic!("the program has no limit {name}; build it again"))
    };
    Command {
        arguments,
        environment: [
            format!("GOMEMLIMIT={}", settings.memory),
            // New memory costs the host page faults, so the allocator is told to keep what it has.
            "MALLOC_ARENA_MAX=1".to_owned(),
            "MALLOC_MMAP_THRESHOLD_=33554432".to_owned(),
            "MALLOC_TRIM_THRESHOLD_=1073741824".to_owned(),
        ]
        .into_iter()
        .chain(world.subject.environment.clone())
        .collect(),
        data: settings.limits.iter().map(|(name, value)| (address(name), *value)).collect(),
    }
}
