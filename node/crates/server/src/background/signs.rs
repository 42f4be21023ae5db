//! Takes the samples for the rules of [`health::signs`], and sets the warnings.
//!
//! It runs in the ticks of the health monitor, so that it does not wake an idle member. It reads only
//! counters that are in memory. The client port sets [`Cause::FilesUsedUp`] itself.

mod cgroups;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use health::signs::{self, Clocks, ColdReads, DiskWaits, Link, Log, Packets, PeerClock, Sending};
use health::{Cause, SAMPLE_INTERVAL};
use platform::Evictions;
use rafthttp::LinkView;
use raftpb::MemberId;

use self::cgroups::Cgroups;
use crate::member::Member;
use crate::metrics::process;

const TICKS_PER_SAMPLE: u128 = signs::INTERVAL.as_millis() / SAMPLE_INTERVAL.as_millis();

/// A larger change of the wall clock against the monotonic one makes earlier probes useless.
const CLOCK_STEP_MIN: Duration = Duration::from_millis(500);

pub(super) struct Signs {
    ticks: u128,
    packets: BTreeMap<MemberId, Packets>,
    cgroups: Cgroups,
    clocks: Clocks,
    /// Both clocks at the last sample.
    sampled: (Instant, Duration),
    /// When the wall clock was last found to have been set.
    stepped: Instant,
    log: Log,
    cold_reads: ColdReads,
    evictions: Evictions,
}

impl Signs {
    pub(super) fn new(member: &Member) -> Signs {
        let now = Instant::now();
        Signs {
            ticks: 0,
            packets: BTreeMap::new(),
            cgroups: Cgroups::new(Path::new("/")),
            clocks: Clocks::default(),
            sampled: (now, member.clock.unix()),
            stepped: now,
            log: Log::default(),
            cold_reads: ColdReads::default(),
            evictions: Evictions::open(),
        }
    }

    /// Must be called in each [`SAMPLE_INTERVAL`].
    pub(super) fn tick(&mut self, member: &Member) {
        self.ticks += 1;
        if !self.ticks.is_multiple_of(TICKS_PER_SAMPLE) {
            return;
        }
        self.evictions.check();
        let links = member.peers.handle().links(platform::tcp_counters);
        let (pages, longest) = platform::take_disk_waits();
        let (outputs, dropped_lines) = process::log_counters();
        let health = &member.health;
        health.set_sign(Cause::PacketLoss, self.judge_packets(member, &links));
        health.set_sign(Cause::CpuThrottled, self.cgroups.sample(Instant::now()));
        health.set_sign(Cause::ClockDiffers, self.judge_clocks(member, &links));
        health.set_sign(Cause::LogBlocked, self.log.sample(&outputs, dropped_lines));
        health.set_sign(Cause::ColdReads, self.cold_reads.sample(DiskWaits { pages, longest }));
    }

    fn judge_packets(&mut self, member: &Member, links: &[TcpLink]) -> Option<String> {
        self.packets.retain(|id, _| links.iter().any(|link| link.id == *id));
        let judge = |link: &TcpLink| {
            let streams = link.streams.iter().map(|&(connection, counters)| Sending {
                connection,
                sent: counters.sent,
                resent: counters.resent,
                duplicates: counters.duplicates,
                acknowledged_bytes: counters.acknowledged_bytes,
                timeouts: counters.timeouts,
            });
            let sample = Link { streams: streams.collect(), received_bytes: link.received_bytes };
            self.packets.entry(link.id).or_default().sample(&name_of(member, link.id), sample)
        };
        let texts: Vec<String> = links.iter().filter_map(judge).collect();
        (!texts.is_empty()).then(|| texts.join(", and "))
    }

    fn judge_clocks(&mut self, member: &Member, links: &[TcpLink]) -> Option<String> {
        let now = Instant::now();
        let unix = member.clock.unix();
        let (before, unix_before) = std::mem::replace(&mut self.sampled, (now, unix));
        if unix.abs_diff(unix_before + (now - before)) > CLOCK_STEP_MIN {
            // Old and new probes together would put the blame on a peer.
            self.stepped = now;
        }
        let clock = |link: &TcpLink| {
            let probe = &link.probe;
            let is_current = probe.failure.is_none() && probe.answered > Some(self.stepped);
            let ahead_ms = probe.clock_drift_ms.filter(|_| is_current)?;
            Some(PeerClock { name: name_of(member, link.id), ahead_ms })
        };
        let clocks: Vec<PeerClock> = links.iter().filter_map(clock).collect();
        self.clocks.sample(&clocks)
    }
}

type TcpLink = LinkView<platform::TcpCounters>;

fn name_of(member: &Member, id: MemberId) -> String {
    let cluster = member.state.get().cluster.get();
    let name = cluster.member(id).map(|known| known.name.clone()).filter(|name| !name.is_empty());
    name.unwrap_or_else(|| id.to_string())
}
