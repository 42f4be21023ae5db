//! [`Cause::ClockDiffers`](crate::Cause::ClockDiffers), from the probes of the peers.

/// Clocks that are further apart differ; etcd logs the same difference.
const DIFFERENCE_MS_MAX: u64 = 1000;

/// The sign ends only below this, so that it does not come and go with the round-trip time.
const RECOVERED_MS: u64 = 750;

/// The clock of one peer.
#[derive(Debug, Clone)]
pub struct PeerClock {
    pub name: String,
    /// How far it is at least ahead of this member's; negative if it is behind.
    pub ahead_ms: i64,
}

/// The rule. The clocks on which a majority agrees count as right.
#[derive(Debug, Default)]
pub struct Clocks {
    has_begun: bool,
}

impl Clocks {
    /// Processes the clocks of the peers that have answered recently.
    pub fn sample(&mut self, peers: &[PeerClock]) -> Option<String> {
        let limit_ms = if self.has_begun { RECOVERED_MS } else { DIFFERENCE_MS_MAX };
        let text = describe(peers, limit_ms);
        self.has_begun = text.is_some();
        text
    }
}

fn describe(peers: &[PeerClock], limit_ms: u64) -> Option<String> {
    let near = |ms: i64| peers.iter().filter(move |peer| peer.ahead_ms.abs_diff(ms) <= limit_ms);
    let far: Vec<&PeerClock> =
        peers.iter().filter(|peer| peer.ahead_ms.unsigned_abs() > limit_ms).collect();
    let is_majority = |clocks: usize| clocks >= quorum::need(peers.len() + 1);
    if far.is_empty() {
        return None;
    }
    let is_right = is_majority(near(0).count() + 1);
    if !is_right
        && let Some(right) = far.iter().find(|peer| is_majority(near(peer.ahead_ms).count()))
    {
        let names: Vec<&str> = near(right.ahead_ms).map(|peer| peer.name.as_str()).collect();
        let difference = difference(right.ahead_ms.saturating_neg());
        return Some(format!(
            "the clock of this member is {difference} those of {}",
            names.join(", ")
        ));
    }
    let reference = if is_right { "those of the majority" } else { "that of this member" };
    let describe = |peer: &&PeerClock| {
        format!("the clock of {} is {} {reference}", peer.name, difference(peer.ahead_ms))
    };
    Some(far.iter().map(describe).collect::<Vec<_>>().join(", and "))
}

fn difference(ahead_ms: i64) -> String {
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{:.1} s {direction}", ahead_ms.unsigned_abs() as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peers(ahead_ms: &[i64]) -> Vec<PeerClock> {
        let named = ["a", "b", "c", "d"].into_iter().zip(ahead_ms);
        named.map(|(name, &ahead_ms)| PeerClock { name: name.to_owned(), ahead_ms }).collect()
    }

    #[test]
    fn the_member_outside_the_majority_is_named() {
        for (ahead_ms, expected) in [
            (&[][..], ""),
            (&[1000, -1000], ""),
            (
                &[-3_600_000, -3_600_020],
                "the clock of this member is 3600.0 s ahead of those of a, b",
            ),
            (&[0, -2500], "the clock of b is 2.5 s behind those of the majority"),
            (&[0, 5000, 5000, 5000], "the clock of this member is 5.0 s behind those of b, c, d"),
            (&[2000], "the clock of a is 2.0 s ahead of that of this member"),
            (
                &[2000, -2000],
                "the clock of a is 2.0 s ahead of that of this member, and the clock of b is 2.0 s behind that of this member",
            ),
        ] {
            assert_eq!(Clocks::default().sample(&peers(ahead_ms)).unwrap_or_default(), expected);
        }
        assert!(Clocks::default().sample(&peers(&[i64::MIN, i64::MIN])).is_some());
    }

    #[test]
    fn a_difference_near_the_limit_does_not_come_and_go() {
        let mut clocks = Clocks::default();
        let seen = [990, 1010, 990, 700].map(|ms| clocks.sample(&peers(&[0, ms])).is_some());
        assert_eq!(seen, [false, true, true, false]);
    }
}
