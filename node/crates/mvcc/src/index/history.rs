//! The older revisions of one key of the index.
//!
//! Most keys have none or one, and then no allocation. That saves memory, and above all time: after a
//! compaction has freed millions of small blocks, the allocator blocks for tenths of a second to merge
//! them and to return their pages.
//!
//! A key needs about 50 bytes in the index in addition to the key itself. Its first older revision
//! adds nothing, the second 64 bytes, and each further one 16.

use std::ops::Deref;

use thin_vec::ThinVec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Older {
    pub(super) main: i64,
    pub(super) sub: u32,
    /// See `entry`.
    pub(super) state: u32,
}

/// Revisions in ascending order. `last_sub` belongs to the revision after them; it is here because it
/// fills a gap, so that both take 16 bytes.
#[derive(Debug)]
pub(super) enum History {
    /// A revision whose numbers fit into 40 and 16 bits.
    One {
        main_high: u8,
        main_low: u32,
        sub: u16,
        state: u32,
        last_sub: u32,
    },
    List {
        list: ThinVec<Older>,
        last_sub: u32,
    },
}

/// A slice of all revisions of a [`History`].
pub(super) enum Revisions<'a> {
    One(Older),
    List(&'a [Older]),
}

impl Deref for Revisions<'_> {
    type Target = [Older];

    fn deref(&self) -> &[Older] {
        match self {
            Revisions::One(older) => std::slice::from_ref(older),
            Revisions::List(list) => list,
        }
    }
}

impl History {
    /// An empty history with room for `len` revisions.
    pub(super) fn with_capacity(len: usize, last_sub: u32) -> History {
        let list = ThinVec::with_capacity(if len > 1 { len } else { 0 });
        History::List { list, last_sub }
    }

    fn one(older: Older, last_sub: u32) -> Option<History> {
        Some(History::One {
            main_high: u8::try_from(older.main >> 32).ok()?,
            main_low: older.main as u32,
            sub: u16::try_from(older.sub).ok()?,
            state: older.state,
            last_sub,
        })
    }

    pub(super) fn last_sub(&self) -> u32 {
        let (History::One { last_sub, .. } | History::List { last_sub, .. }) = self;
        *last_sub
    }

    pub(super) fn set_last_sub(&mut self, sub: u32) {
        let (History::One { last_sub, .. } | History::List { last_sub, .. }) = self;
        *last_sub = sub;
    }

    pub(super) fn revisions(&self) -> Revisions<'_> {
        match *self {
            History::One { main_high, main_low, sub, state, .. } => Revisions::One(Older {
                main: i64::from(main_high) << 32 | i64::from(main_low),
                sub: sub.into(),
                state,
            }),
            History::List { ref list, .. } => Revisions::List(list),
        }
    }

    pub(super) fn push(&mut self, older: Older) {
        let last_sub = self.last_sub();
        let History::List { list, .. } = self else {
            let list = ThinVec::from([self.revisions()[0], older]);
            *self = History::List { list, last_sub };
            return;
        };
        if list.capacity() == 0
            && let Some(one) = History::one(older, last_sub)
        {
            *self = one;
            return;
        }
        if list.len() == list.capacity() {
            // Grow by an eighth: a revision takes at most 18 bytes, and copies are rare.
            list.reserve_exact(1 + list.len() / 8);
        }
        list.push(older);
    }

    /// Removes the first `count` revisions, which must exist, and frees their memory.
    pub(super) fn remove_first(&mut self, count: usize) {
        match self {
            _ if count == 0 => {}
            History::List { list, .. } if list.len() > count + 1 => {
                list.drain(..count);
                list.shrink_to_fit();
            }
            _ => {
                let left = self.revisions().get(count).copied();
                *self = History::with_capacity(0, self.last_sub());
                left.into_iter().for_each(|older| self.push(older));
            }
        }
    }

    #[cfg(test)]
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            // The allocation begins with the length and the capacity.
            History::List { list, .. } if list.capacity() > 0 => {
                2 * size_of::<usize>() + list.capacity() * size_of::<Older>()
            }
            _ => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_equals_a_vector_and_one_ordinary_revision_needs_no_allocation() {
        let cases = [
            (1, 0, true),
            (1 << 32, 1, true),
            ((1 << 40) - 1, 65_535, true),
            (1 << 40, 0, false),
            (i64::MAX, u32::MAX, false),
            (-1, 0, false),
            (5, 65_536, false),
        ];
        for (main, sub, is_ordinary) in cases {
            for (len, count) in (0..5).flat_map(|len| (0..=len).map(move |count| (len, count))) {
                let mut history = History::with_capacity(0, 7);
                let mut expected = Vec::new();
                let check = |history: &History, expected: &[Older]| {
                    assert_eq!((&*history.revisions(), history.last_sub()), (expected, 7));
                    let is_free = expected.len() <= usize::from(is_ordinary);
                    assert_eq!(history.heap_bytes() == 0, is_free, "{history:?}");
                };
                for state in (0..len).map(|number| u32::MAX - number) {
                    history.push(Older { main, sub, state });
                    expected.push(Older { main, sub, state });
                    check(&history, &expected);
                }
                history.remove_first(count as usize);
                check(&history, &expected[count as usize..]);
            }
        }
    }
}
