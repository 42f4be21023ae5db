//! The points of the plots: each of the last minutes, and fewer since the start of the console.

use std::collections::{BTreeMap, VecDeque};

use serde_json::{Value, json};
use top::Activity;

/// Five minutes.
const RECENT_MAX: usize = 300;

/// With more points each two are joined, so these always begin at the start.
const ALL_MAX: usize = 400;

#[derive(Default)]
pub(crate) struct History {
    recent: VecDeque<Point>,
    all: Vec<Point>,
    /// The number of points that were added.
    added: u64,
    /// How often the points of `all` were joined.
    halvings: u32,
}

/// The activity of the members that have answered, in the time that ends at `unix_ms`.
#[derive(Clone)]
pub(crate) struct Point {
    pub(crate) unix_ms: u64,
    pub(crate) members: BTreeMap<u64, Activity>,
}

impl History {
    pub(crate) fn add(&mut self, point: Point) {
        match self.all.last_mut() {
            Some(last) if !self.added.is_multiple_of(1 << self.halvings) => last.extend(&point),
            _ => self.all.push(point.clone()),
        }
        self.added += 1;
        if self.all.len() > ALL_MAX {
            let join = |pair: &[Point]| {
                let mut first = pair[0].clone();
                pair[1..].iter().for_each(|second| first.extend(second));
                first
            };
            self.all = self.all.chunks(2).map(join).collect();
            self.halvings += 1;
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(point);
    }

    pub(crate) fn to_json(&self, wants_all: bool) -> Value {
        if wants_all {
            self.all.iter().map(Point::to_json).collect()
        } else {
            self.recent.iter().map(Point::to_json).collect()
        }
    }
}

impl Point {
    fn extend(&mut self, next: &Point) {
        self.unix_ms = next.unix_ms;
        for (id, activity) in &next.members {
            self.members.entry(*id).or_default().extend(activity);
        }
    }

    fn to_json(&self) -> Value {
        let members = self.members.iter();
        let members = members.map(|(id, activity)| (format!("{id:x}"), activity.to_json()));
        json!({ "unix_ms": self.unix_ms, "members": members.collect::<Value>() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_of_points_is_bounded_and_keeps_a_member_that_has_answered_once() {
        let mut history = History::default();
        for second in 0..86_400 {
            let members = (second == 301).then(|| (0xa, Activity::default()));
            history.add(Point { unix_ms: second * 1000, members: members.into_iter().collect() });
        }
        assert!((ALL_MAX / 2..=ALL_MAX).contains(&history.all.len()));
        let all = history.to_json(true);
        assert_eq!(all[0], json!({"unix_ms": 255_000, "members": {}}));
        assert!(all[1]["members"]["a"].is_object());
        assert_eq!(history.to_json(false)[0]["unix_ms"], 86_100_000);
    }
}
