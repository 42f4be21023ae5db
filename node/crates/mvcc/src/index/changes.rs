//! A log of the latest creations and deletions of keys, to correct a count at an earlier revision.

use std::collections::VecDeque;

/// Changes in the log. Correcting a count by all of them costs about as much as visiting as many
/// keys. This is enough for paginated lists, whose pages are requested within seconds.
const CHANGES_MAX: usize = 8192;
/// Bytes of keys in the log.
const KEY_BYTES_MAX: usize = 1 << 20;

/// The log; it is complete above the revision `floor`.
#[derive(Debug, Default)]
pub(super) struct Changes {
    log: VecDeque<Change>,
    key_bytes: usize,
    /// The main revision of the last change that was dropped.
    floor: i64,
}

/// A key that became live (+1) or was deleted (-1).
#[derive(Debug)]
pub(super) struct Change {
    pub(super) key: Box<[u8]>,
    main: i64,
    pub(super) live: i8,
}

impl Changes {
    pub(super) fn push(&mut self, key: &[u8], main: i64, live: i8) {
        self.key_bytes += key.len();
        self.log.push_back(Change { key: key.into(), main, live });
        while self.log.len() > CHANGES_MAX || self.key_bytes > KEY_BYTES_MAX {
            let Some(dropped) = self.log.pop_front() else {
                break;
            };
            self.key_bytes -= dropped.key.len();
            self.floor = dropped.main;
        }
    }

    /// Returns the changes above revision `at`, or `None` if one of them was dropped.
    pub(super) fn since(&self, at: i64) -> Option<impl ExactSizeIterator<Item = &Change>> {
        (at >= self.floor)
            .then(|| self.log.range(self.log.partition_point(|change| change.main <= at)..))
    }

    /// Marks the log as incomplete up to revision `main`.
    pub(super) fn forget_before(&mut self, main: i64) {
        self.floor = self.floor.max(main);
    }
}
