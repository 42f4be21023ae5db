//! The sorted keys of one node of the tree.
//!
//! They are packed into one buffer: an allocation for each key would cost up to 40 bytes more, and a
//! cache miss in each step of a search.

/// A node with more bytes of keys stores each key on its own, so that an insert does not move them.
const PACKED_BYTES_MAX: usize = 32 << 10;
/// A buffer grows by about this many keys at a time.
const GROWTH_KEYS: usize = 8;
/// And by at most this many bytes more than it needs.
const GROWTH_BYTES_MAX: usize = 512;

#[derive(Debug)]
pub(super) enum KeyList {
    Packed {
        bytes: Vec<u8>,
        /// Where each key ends in `bytes`.
        ends: Vec<u16>,
    },
    Boxed(Vec<Box<[u8]>>),
}

impl Default for KeyList {
    fn default() -> Self {
        Self::Packed { bytes: Vec::new(), ends: Vec::new() }
    }
}

impl KeyList {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Packed { ends, .. } => ends.len(),
            Self::Boxed(keys) => keys.len(),
        }
    }

    pub(super) fn get(&self, place: usize) -> &[u8] {
        match self {
            Self::Packed { bytes, ends } => &bytes[start(ends, place)..usize::from(ends[place])],
            Self::Boxed(keys) => &keys[place],
        }
    }

    /// Returns the place of a key, or as an error the place at which to insert it.
    pub(super) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle).cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    /// The number of keys below `key`.
    pub(super) fn below(&self, key: &[u8]) -> usize {
        self.find(key).unwrap_or_else(|place| place)
    }

    pub(super) fn insert(&mut self, place: usize, key: &[u8]) {
        match self {
            Self::Packed { bytes, ends } if bytes.len() + key.len() <= PACKED_BYTES_MAX => {
                if bytes.capacity() - bytes.len() < key.len() {
                    let spare = ((GROWTH_KEYS - 1) * key.len()).min(GROWTH_BYTES_MAX);
                    bytes.reserve_exact(key.len() + spare);
                }
                if ends.len() == ends.capacity() {
                    ends.reserve_exact(2 * GROWTH_KEYS);
                }
                let at = start(ends, place);
                let len = bytes.len();
                bytes.resize(len + key.len(), 0);
                bytes.copy_within(at..len, at + key.len());
                bytes[at..at + key.len()].copy_from_slice(key);
                ends.insert(place, at as u16);
                for end in &mut ends[place..] {
                    *end += key.len() as u16;
                }
            }
            _ => {
                let mut keys = std::mem::take(self).into_boxed();
                keys.insert(place, key.into());
                *self = Self::Boxed(keys);
            }
        }
    }

    pub(super) fn remove(&mut self, place: usize) -> Box<[u8]> {
        match self {
            Self::Packed { bytes, ends } => {
                let range = start(ends, place)..usize::from(ends.remove(place));
                for end in &mut ends[place..] {
                    *end -= range.len() as u16;
                }
                let key = bytes[range.clone()].into();
                bytes.drain(range);
                key
            }
            Self::Boxed(keys) => keys.remove(place),
        }
    }

    /// Moves the keys from `place` on to a new list. Neither list keeps unused capacity.
    pub(super) fn split_off(&mut self, place: usize) -> Self {
        let right = match self {
            Self::Packed { bytes, ends } => {
                let at = start(ends, place);
                Self::Packed {
                    bytes: bytes.split_off(at),
                    ends: ends.drain(place..).map(|end| end - at as u16).collect(),
                }
            }
            Self::Boxed(keys) => Self::from_boxed(keys.split_off(place)),
        };
        self.shrink();
        right
    }

    /// Adds keys that are above all of this list.
    pub(super) fn append(&mut self, right: Self) {
        let mut keys = std::mem::take(self).into_boxed();
        keys.extend(right.into_boxed());
        *self = Self::from_boxed(keys);
    }

    /// Frees unused capacity.
    pub(super) fn shrink(&mut self) {
        match self {
            Self::Packed { bytes, ends } => {
                bytes.shrink_to_fit();
                ends.shrink_to_fit();
            }
            Self::Boxed(keys) => *self = Self::from_boxed(std::mem::take(keys)),
        }
    }

    fn into_boxed(self) -> Vec<Box<[u8]>> {
        match self {
            Self::Packed { .. } => (0..self.len()).map(|place| self.get(place).into()).collect(),
            Self::Boxed(keys) => keys,
        }
    }

    fn from_boxed(mut keys: Vec<Box<[u8]>>) -> Self {
        if keys.iter().map(|key| key.len()).sum::<usize>() > PACKED_BYTES_MAX {
            keys.shrink_to_fit();
            return Self::Boxed(keys);
        }
        let mut end = 0;
        let ends = keys.iter().map(|key| {
            end += key.len() as u16;
            end
        });
        Self::Packed { ends: ends.collect(), bytes: keys.concat() }
    }

    /// The sizes of its allocations.
    #[cfg(test)]
    pub(super) fn allocations(&self) -> Vec<usize> {
        match self {
            Self::Packed { bytes, ends } => vec![bytes.capacity(), 2 * ends.capacity()],
            Self::Boxed(keys) => {
                let list = keys.capacity() * size_of::<Box<[u8]>>();
                keys.iter().map(|key| key.len()).chain([list]).collect()
            }
        }
    }
}

/// Where the key at `place` starts.
fn start(ends: &[u16], place: usize) -> usize {
    place.checked_sub(1).map_or(0, |before| usize::from(ends[before]))
}

#[cfg(test)]
mod tests {
    use testkit::Rng;

    use super::*;

    #[test]
    fn a_list_matches_a_sorted_vector_with_short_and_long_keys() {
        let mut rng = Rng::new(3);
        let mut list = KeyList::default();
        let mut model: Vec<Vec<u8>> = Vec::new();
        let mut boxed = 0;
        for _ in 0..3000 {
            let len = match rng.below(40) {
                0 => [9_000, PACKED_BYTES_MAX, 70_000][rng.below(3) as usize],
                _ => rng.below(50) as usize,
            };
            let key = vec![rng.next_u64() as u8; len];
            assert_eq!(list.find(&key), model.binary_search(&key));
            let place = rng.below(model.len() as u64 + 1) as usize;
            match (rng.below(20), list.find(&key)) {
                (0, _) => {
                    let right = list.split_off(place);
                    list.append(right);
                }
                (1, _) => {
                    list = list.split_off(place);
                    model.drain(..place);
                }
                (2..=5, _) if place < model.len() => {
                    assert!(*list.remove(place) == model.remove(place));
                }
                (_, Err(place)) => {
                    list.insert(place, &key);
                    model.insert(place, key);
                }
                (_, Ok(_)) => list.shrink(),
            }
            assert!((0..list.len()).map(|place| list.get(place)).eq(&model));
            boxed += usize::from(matches!(list, KeyList::Boxed(_)));
        }
        assert!((300..2700).contains(&boxed), "{boxed}");
    }
}
