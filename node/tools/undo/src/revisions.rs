//! A set of revisions, written as `7,10-12`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The first and the last revision of each range, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Revisions(Vec<(i64, i64)>);

impl Revisions {
    /// The first and the last one.
    pub fn bounds(&self) -> Option<(i64, i64)> {
        Some((self.0.first()?.0, self.0.last()?.1))
    }

    pub(crate) fn ranges(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        let place = self.0.partition_point(|(_, last)| *last < revision);
        self.0.get(place).is_some_and(|(first, _)| *first <= revision)
    }

    /// Adds a revision that is higher than all others, or is in the set already.
    pub(crate) fn push(&mut self, revision: i64) {
        match self.0.last_mut() {
            Some((_, last)) if revision - 1 <= *last => *last = revision.max(*last),
            _ => self.0.push((revision, revision)),
        }
    }

    /// Closes the gaps that contain none of these revisions.
    pub(crate) fn close_gaps(&mut self, excluded: &BTreeSet<i64>) {
        self.0.dedup_by(|(first, last), (_, previous)| {
            let is_joined = excluded.range(*previous..*first).next().is_none();
            if is_joined {
                *previous = *last;
            }
            is_joined
        });
    }
}

impl FromStr for Revisions {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected rising revisions above 1, such as 7,10-12";
        let mut ranges: Vec<(i64, i64)> = Vec::new();
        for part in text.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let [first, last] = [first, last].map(|number| number.trim().parse::<i64>().ok());
            let previous = ranges.last().map_or(1, |(_, last)| *last);
            let range = first.zip(last).filter(|(first, last)| previous < *first && first <= last);
            ranges.push(range.ok_or(EXPECTED)?);
        }
        Ok(Self(ranges))
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (first, last)) in self.0.iter().enumerate() {
            write!(f, "{}{first}", if place == 0 { "" } else { "," })?;
            if first < last {
                write!(f, "-{last}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_stays_only_for_an_excluded_revision() {
        let mut revisions = Revisions::default();
        [3, 4, 4, 7, 10, 11, 20].into_iter().for_each(|revision| revisions.push(revision));
        assert_eq!(revisions.to_string(), "3-4,7,10-11,20");
        assert_eq!("3-4, 7,10-11,20".parse(), Ok(revisions.clone()));
        revisions.close_gaps(&BTreeSet::from([8]));
        assert_eq!(revisions.to_string(), "3-7,10-20");
        assert!(revisions.contains(7) && !revisions.contains(8) && !revisions.contains(21));
        for text in ["", "1", "5-4", "5,5", "7,3", "-3", "x"] {
            assert!(text.parse::<Revisions>().is_err(), "{text}");
        }
    }
}
