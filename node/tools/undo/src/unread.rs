//! The rest of a range, and the part of it that the next page asks for.
//!
//! For each page, a member counts all keys up to the end of the requested range. A large range would
//! take quadratic time, so a request ends with the prefix that the keys of the last full page share.
//! When that prefix has no more keys, ever shorter ones follow.

use bytes::Bytes;

use crate::history::{KeyRange, Page};

/// Up to here, counting costs less than the further requests would.
const UNLIMITED_KEYS: usize = 2_000;

pub(crate) struct Unread {
    range: Option<KeyRange>,
    passed_keys: usize,
    /// The next request ends with this prefix.
    prefix: Bytes,
    /// The bytes that the prefix loses when it has no more keys.
    step: usize,
}

impl Unread {
    pub(crate) fn new(range: KeyRange) -> Self {
        Self { range: Some(range), passed_keys: 0, prefix: Bytes::new(), step: 1 }
    }

    /// `None` at the end.
    pub(crate) fn next_range(&self) -> Option<KeyRange> {
        let range = self.range.as_ref()?;
        let end = Bytes::from(api::prefix_end(&self.prefix));
        let is_open = |end: &Bytes| **end == *b"\0";
        let is_shorter =
            !is_open(&end) && range.start < end && (is_open(&range.end) || end < range.end);
        Some(if is_shorter { KeyRange { start: range.start.clone(), end } } else { range.clone() })
    }

    /// Takes note of the page that was read for [`Self::next_range`].
    pub(crate) fn pass(&mut self, requested: &KeyRange, page: &Page) {
        let Some(range) = self.range.take() else { return };
        self.passed_keys += page.pairs.len();
        if let Some((first, last)) = page.pairs.first().zip(page.pairs.last())
            && page.has_more
        {
            self.range = Some(range.after(&last.key));
            if self.passed_keys > UNLIMITED_KEYS {
                let shared = first.key.iter().zip(&last.key).take_while(|(a, b)| a == b).count();
                self.prefix = Bytes::copy_from_slice(&last.key[..shared]);
                self.step = 1;
            }
        } else if requested.end != range.end {
            self.range = Some(KeyRange { start: requested.end.clone(), end: range.end });
            self.prefix.truncate(self.prefix.len().saturating_sub(self.step));
            self.step *= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use api::mvccpb::KeyValue;

    use super::*;
    use crate::history::{History, View};

    /// Sorted keys, with the work that a member would have.
    #[derive(Default)]
    struct Counting {
        keys: Vec<Bytes>,
        counted: Cell<usize>,
        requests: Cell<usize>,
    }

    impl Counting {
        fn within(&self, range: &KeyRange) -> &[Bytes] {
            let rest = &self.keys[self.keys.partition_point(|key| *key < range.start)..];
            &rest[..rest.partition_point(|key| *range.end == *b"\0" || *key < range.end)]
        }
    }

    impl History for Counting {
        fn page(&self, range: &KeyRange, _: i64, limit: usize) -> anyhow::Result<Page> {
            let keys = self.within(range);
            self.counted.update(|counted| counted + keys.len());
            self.requests.update(|requests| requests + 1);
            let pair = |key: &Bytes| KeyValue { key: key.clone(), ..KeyValue::default() };
            let pairs = keys.iter().take(limit).map(pair).collect();
            Ok(Page { pairs, has_more: keys.len() > limit })
        }
    }

    /// With the whole rest in each request, a member would count each key 200 times.
    #[test]
    fn a_large_range_is_read_whole_with_little_counting() {
        const KEYS: u64 = 200_000;
        fn hash(number: u64) -> u64 {
            number.wrapping_mul(0x9e37_79b9_7f4a_7c15)
        }
        let shapes: [fn(u64) -> Vec<u8>; 5] = [
            |number| format!("/p/{number}").into(),
            |number| format!("/p/{number:020}").into(),
            |number| format!("/p/{:016x}", hash(number)).into(),
            |number| format!("/p/team-{}/{}/{number}", number % 37, "long".repeat(20)).into(),
            |number| [b"/p/\xff\xff", &number.to_be_bytes()[..]].concat(),
        ];
        for (index, shape) in shapes.into_iter().enumerate() {
            let outside = [&b"/a"[..], b"/p0", b"/q", b"\xff\xff"].map(<[u8]>::to_vec);
            let mut keys: Vec<Bytes> =
                (0..KEYS).map(shape).chain(outside).map(Bytes::from).collect();
            keys.sort();
            let history = Counting { keys, ..Counting::default() };
            for range in [KeyRange::prefix(b"/p/"), KeyRange::prefix(b"")] {
                let mut cursor = View { history: &history, revision: 0 }.cursor(&range);
                let read = std::iter::from_fn(|| cursor.next().unwrap()).map(|pair| pair.key);
                assert!(read.eq(history.within(&range).iter().cloned()), "shape {index}");
                let [counted, requests] = [history.counted.take(), history.requests.take()];
                assert!(counted < 80 * KEYS as usize, "shape {index}: {counted}");
                assert!(requests < 1_600, "shape {index}: {requests}");
            }
        }
    }
}
