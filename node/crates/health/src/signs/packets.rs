//! [`Cause::PacketLoss`](crate::Cause::PacketLoss), from TCP's counters of the streams to a peer.
//!
//! A peer that is down or cut off loses all packets, and other causes report that. So a loss counts
//! only while other packets pass.

use super::window::Window;

/// A sample counts if this share of its packets was lost. A busy link loses far less.
const LOST_PERCENT_MIN: u64 = 5;

/// A connection is stuck after this many timeouts in a row, which take 600 ms or more.
const STUCK_TIMEOUTS: u8 = 2;

/// Samples for which a stuck connection is reported. It is replaced after five seconds, and the next
/// one needs some more to be stuck too.
const STUCK_SAMPLES: u32 = 8;

/// The counters of one connection since it was opened.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sending {
    /// Differs from that of the other and of earlier connections to the peer.
    pub connection: u64,
    /// Packets with data, including those that were sent again.
    pub sent: u32,
    pub resent: u32,
    /// Those that the peer has received twice. A peer that is slow causes these without any loss.
    pub duplicates: u32,
    pub acknowledged_bytes: u64,
    /// Timeouts since the last acknowledgement.
    pub timeouts: u8,
}

/// One sample of a peer.
#[derive(Debug, Clone, Default)]
pub struct Link {
    pub streams: Vec<Sending>,
    /// The bytes of all messages from the peer.
    pub received_bytes: u64,
}

/// The rule for one peer.
#[derive(Debug, Default)]
pub struct Packets {
    last: Link,
    window: Window<Loss>,
    /// The timeouts of a stuck connection, and the samples for which it is still reported.
    stuck: Option<(u8, u32)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Loss {
    sent: u64,
    lost: u64,
}

impl Packets {
    /// Processes the next sample of the link to the member with this name.
    pub fn sample(&mut self, peer: &str, link: Link) -> Option<String> {
        self.stuck = self.stuck.and_then(|(timeouts, left)| Some((timeouts, left.checked_sub(1)?)));
        let is_heard = link.received_bytes > self.last.received_bytes;
        let mut loss = Loss::default();
        for now in &link.streams {
            let last = self.last.streams.iter().find(|last| last.connection == now.connection);
            let last = last.copied().unwrap_or_default();
            if now.acknowledged_bytes != last.acknowledged_bytes {
                // The kernel's counters wrap around.
                let resent = now.resent.wrapping_sub(last.resent);
                let duplicates = now.duplicates.wrapping_sub(last.duplicates);
                loss.sent += u64::from(now.sent.wrapping_sub(last.sent));
                loss.lost += u64::from(resent.saturating_sub(duplicates));
            } else if is_heard && last.timeouts >= STUCK_TIMEOUTS {
                // It was stuck before this sample began, so those messages have arrived since.
                self.stuck = Some((now.timeouts, STUCK_SAMPLES));
            }
        }
        self.last = link;

        let is_bad = loss.lost > 0 && loss.lost * 100 >= loss.sent * LOST_PERCENT_MIN;
        if self.window.push(loss, is_bad) {
            let sent: u64 = self.window.samples().map(|loss| loss.sent).sum();
            let lost: u64 = self.window.samples().map(|loss| loss.lost).sum();
            let seconds = self.window.seconds();
            return Some(format!("{lost} of {sent} packets to {peer} were lost in {seconds} s"));
        }
        let (timeouts, _) = self.stuck?;
        Some(format!(
            "a packet to {peer} was lost {timeouts} times in a row while others pass, as happens to large packets with a wrong MTU"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results of twenty seconds, for the counters of each second.
    fn judge(link: impl Fn(u32) -> (Sending, u32)) -> Vec<Option<String>> {
        let mut packets = Packets::default();
        let judge = |(sending, received): (Sending, u32)| {
            packets.sample("b", Link { streams: vec![sending], received_bytes: received.into() })
        };
        (1..=20).map(link).map(judge).collect()
    }

    fn flowing(second: u32, resent: u32, duplicates: u32) -> (Sending, u32) {
        let sending = Sending {
            sent: 100 * second,
            resent: resent * second,
            duplicates: duplicates * second,
            acknowledged_bytes: second.into(),
            ..Sending::default()
        };
        (sending, second)
    }

    /// A connection that gets no acknowledgement from the first second on.
    fn stuck(second: u32) -> Sending {
        let timeouts = 1 + second as u8;
        Sending {
            sent: second,
            resent: second,
            acknowledged_bytes: 1,
            timeouts,
            ..Sending::default()
        }
    }

    #[test]
    fn a_lasting_loss_is_reported_in_the_third_second() {
        let seen = judge(|second| flowing(second, 20, 0));
        assert_eq!(seen[1], None);
        assert_eq!(seen[2].as_deref(), Some("60 of 300 packets to b were lost in 3 s"));
    }

    #[test]
    fn a_busy_link_a_slow_peer_and_a_peer_that_is_down_lose_no_packets() {
        for seen in [
            judge(|second| flowing(second, 2, 0)),
            judge(|second| flowing(second, 20, 20)),
            judge(|second| (stuck(second), 1)),
        ] {
            assert!(seen.iter().all(Option::is_none), "{seen:?}");
        }
    }

    #[test]
    fn a_stuck_connection_to_a_peer_that_is_heard_is_reported_beyond_its_replacement() {
        let seen = judge(|second| match second {
            ..=5 => (stuck(second), second),
            _ => (Sending { connection: 1, ..flowing(second - 5, 0, 0).0 }, second),
        });
        let reported: Vec<usize> = (1..=20).filter(|second| seen[second - 1].is_some()).collect();
        assert_eq!(reported, Vec::from_iter(2..=13));
        let text = seen[1].as_deref().unwrap_or_default();
        assert!(text.starts_with("a packet to b was lost 3 times in a row"), "{text}");
    }
}
