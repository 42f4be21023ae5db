//! Go's `sort.Sort`, a pattern-defeating quicksort. It is not stable, and etcd stores the permissions
//! of a role in the order that it leaves. All members must have the same order, since a later grant
//! only looks at the first permission with its key.

use api::authpb::Permission;

/// Shorter ranges are sorted by insertion.
const INSERTION_MAX: usize = 12;
/// From this length on, the pivot is chosen among nine elements, and single elements are shifted.
const LONG: usize = 50;

/// Sorts by key, with Go's order of permissions that have the same key.
pub(crate) fn sort(items: &mut [Permission]) {
    let length = items.len();
    if length > 1 {
        quicksort(items, 0, length, usize::BITS - length.leading_zeros());
    }
}

fn less(items: &[Permission], i: usize, j: usize) -> bool {
    items[i].key < items[j].key
}

fn quicksort(items: &mut [Permission], mut a: usize, mut b: usize, mut limit: u32) {
    let mut was_balanced = true;
    let mut was_partitioned = true;
    loop {
        let length = b - a;
        if length <= INSERTION_MAX {
            return insertion_sort(items, a, b);
        }
        if limit == 0 {
            return heap_sort(&mut items[a..b]);
        }
        if !was_balanced {
            break_patterns(items, a, b);
            limit -= 1;
        }
        let (mut pivot, swaps) = choose_pivot(items, a, b);
        let is_descending = swaps == 12;
        if is_descending {
            items[a..b].reverse();
            pivot = (b - 1) - (pivot - a);
        }
        let is_ascending = swaps == 0 || is_descending;
        if was_balanced && was_partitioned && is_ascending && shift_few(items, a, b) {
            return;
        }
        if a > 0 && !less(items, a - 1, pivot) {
            a = partition_equal(items, a, b, pivot);
            continue;
        }
        let (middle, partitioned) = partition(items, a, b, pivot);
        was_partitioned = partitioned;
        let left = middle - a;
        let right = b - middle;
        was_balanced = left.min(right) >= length / 8;
        if left < right {
            quicksort(items, a, middle, limit);
            a = middle + 1;
        } else {
            quicksort(items, middle + 1, b, limit);
            b = middle;
        }
    }
}

fn insertion_sort(items: &mut [Permission], a: usize, b: usize) {
    for i in a + 1..b {
        let mut j = i;
        while j > a && less(items, j, j - 1) {
            items.swap(j, j - 1);
            j -= 1;
        }
    }
}

fn heap_sort(items: &mut [Permission]) {
    fn sift_down(items: &mut [Permission], mut root: usize, end: usize) {
        loop {
            let mut child = 2 * root + 1;
            if child >= end {
                return;
            }
            if child + 1 < end && less(items, child, child + 1) {
                child += 1;
            }
            if !less(items, root, child) {
                return;
            }
            items.swap(root, child);
            root = child;
        }
    }
    let length = items.len();
    for root in (0..=(length - 1) / 2).rev() {
        sift_down(items, root, length);
    }
    for end in (0..length).rev() {
        items.swap(0, end);
        sift_down(items, 0, end);
    }
}

fn partition(items: &mut [Permission], a: usize, b: usize, pivot: usize) -> (usize, bool) {
    items.swap(a, pivot);
    let mut i = a + 1;
    let mut j = b - 1;
    let mut was_partitioned = true;
    loop {
        while i <= j && less(items, i, a) {
            i += 1;
        }
        while i <= j && !less(items, j, a) {
            j -= 1;
        }
        if i > j {
            items.swap(j, a);
            return (j, was_partitioned);
        }
        items.swap(i, j);
        i += 1;
        j -= 1;
        was_partitioned = false;
    }
}

fn partition_equal(items: &mut [Permission], a: usize, b: usize, pivot: usize) -> usize {
    items.swap(a, pivot);
    let mut i = a + 1;
    let mut j = b - 1;
    loop {
        while i <= j && !less(items, a, i) {
            i += 1;
        }
        while i <= j && less(items, a, j) {
            j -= 1;
        }
        if i > j {
            return i;
        }
        items.swap(i, j);
        i += 1;
        j -= 1;
    }
}

/// Returns whether the range is sorted afterwards. As in Go, elements may be shifted beyond `a`.
fn shift_few(items: &mut [Permission], a: usize, b: usize) -> bool {
    let mut i = a + 1;
    for _ in 0..5 {
        while i < b && !less(items, i, i - 1) {
            i += 1;
        }
        if i == b {
            return true;
        }
        if b - a < LONG {
            return false;
        }
        items.swap(i, i - 1);
        if i - a >= 2 {
            for j in (1..i).rev() {
                if !less(items, j, j - 1) {
                    break;
                }
                items.swap(j, j - 1);
            }
        }
        if b - i >= 2 {
            for j in i + 1..b {
                if !less(items, j, j - 1) {
                    break;
                }
                items.swap(j, j - 1);
            }
        }
    }
    false
}

fn break_patterns(items: &mut [Permission], a: usize, b: usize) {
    let length = b - a;
    let mut random = length as u64;
    let mask = (1 << (u64::BITS - random.leading_zeros())) - 1;
    let first = a + length / 4 * 2 - 1;
    for index in first..first + 3 {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        let mut other = (random & mask) as usize;
        if other >= length {
            other -= length;
        }
        items.swap(index, a + other);
    }
}

/// Returns the pivot, and how many pairs were out of order while it was chosen. The range has more
/// than [`INSERTION_MAX`] elements.
fn choose_pivot(items: &[Permission], a: usize, b: usize) -> (usize, u32) {
    let mut swaps = 0;
    let mut median = |a: usize, b: usize, c: usize| {
        let mut order = |x, y| {
            if less(items, y, x) {
                swaps += 1;
                (y, x)
            } else {
                (x, y)
            }
        };
        let (a, b) = order(a, b);
        let (b, _) = order(b, c);
        order(a, b).1
    };
    let length = b - a;
    let [mut i, mut j, mut k] = [1, 2, 3].map(|part| a + length / 4 * part);
    if length >= LONG {
        i = median(i - 1, i, i + 1);
        j = median(j - 1, j, j + 1);
        k = median(k - 1, k, k + 1);
    }
    let pivot = median(i, j, k);
    (pivot, swaps)
}
