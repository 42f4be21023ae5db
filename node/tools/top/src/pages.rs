//! Divides a read of all keys into ranges that cost etcd little.
//!
//! etcd counts all keys of a range, whatever its limit. If each page reached to the last key, a scan
//! would take quadratic time. So a page ends with the keys that share the prefix of the previous one,
//! and the prefix gets shorter when those are used up.

use api::etcdserverpb as pb;

/// A page has about this size, judging by the previous one: etcd builds it in memory.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS_FIRST: i64 = 16;
const PAGE_KEYS_MAX: usize = 10_000;

/// Limits the empty ranges between two pages.
const PREFIX_BYTES_MAX: usize = 128;

/// The first key and the end of a range without bounds.
const ALL: &[u8] = &[0];

#[derive(Debug, Default)]
pub(crate) struct Pages {
    /// The last range ends with the keys that have this prefix.
    prefix: Vec<u8>,
}

impl Pages {
    /// The first request, whose response counts all keys.
    pub(crate) fn first() -> pb::RangeRequest {
        pb::RangeRequest {
            key: ALL.into(),
            range_end: ALL.into(),
            limit: PAGE_KEYS_FIRST,
            serializable: true,
            ..Default::default()
        }
    }

    /// The request after one that has returned `page`; `None` at the end.
    pub(crate) fn next(
        &mut self,
        mut request: pb::RangeRequest,
        page: &pb::RangeResponse,
    ) -> Option<pb::RangeRequest> {
        if let (true, Some(first), Some(last)) = (page.more, page.kvs.first(), page.kvs.last()) {
            let shared = first.key.iter().zip(&last.key).take_while(|(a, b)| a == b).count();
            self.prefix = last.key[..shared.min(PREFIX_BYTES_MAX)].to_vec();
            request.key = [&last.key[..], &[0]].concat().into();
            let bytes: usize = page.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
            let keys = (page.kvs.len() * PAGE_BYTES / bytes.max(1)).min(4 * page.kvs.len());
            request.limit = keys.clamp(1, PAGE_KEYS_MAX) as i64;
        } else if request.range_end == ALL {
            return None;
        } else {
            request.key = request.range_end;
            // One byte at a time: an empty range costs little, and a wider one may reach to the end.
            self.prefix.pop();
        }
        while self.prefix.pop_if(|byte| *byte == u8::MAX).is_some() {}
        request.range_end = match self.prefix.split_last() {
            Some((last, rest)) => [rest, &[last + 1]].concat().into(),
            None => ALL.into(),
        };
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use api::mvccpb::KeyValue;

    use super::*;

    /// Scans sorted keys, checks that each is returned once, and returns how many etcd has counted.
    fn counted(keys: &[Vec<u8>], value_bytes: usize) -> usize {
        let empty = KeyValue { value: vec![0; value_bytes].into(), ..KeyValue::default() };
        let mut pages = Pages::default();
        let mut next = Some(Pages::first());
        let mut seen = Vec::new();
        let mut counted = 0;
        while let Some(request) = next {
            let position = |bound: &[u8]| keys.partition_point(|key| key[..] < *bound);
            let end =
                if request.range_end == ALL { keys.len() } else { position(&request.range_end) };
            let range = &keys[position(&request.key)..end];
            let returned = &range[..range.len().min(request.limit as usize)];
            counted += range.len();
            seen.extend_from_slice(returned);
            let pair = |key: &Vec<u8>| KeyValue { key: key.clone().into(), ..empty.clone() };
            let kvs = returned.iter().map(pair).collect();
            let page =
                pb::RangeResponse { kvs, more: returned.len() < range.len(), ..Default::default() };
            next = pages.next(request, &page);
        }
        assert!(seen == keys, "{} of {} keys", seen.len(), keys.len());
        counted
    }

    #[test]
    fn the_work_of_etcd_grows_about_as_the_keys_do() {
        let shapes: [fn(u64) -> String; 3] = [
            |number| format!("/app/{number:08}"),
            |number| format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            |number| format!("/registry/pods/team-{}/web-{number}", number % 700),
        ];
        for shape in shapes {
            let mut keys: Vec<Vec<u8>> = (0..50_000).map(|number| shape(number).into()).collect();
            keys.sort();
            // In pages of about 40 keys. Without an end, each key would be counted 600 times.
            let times = counted(&keys, 100_000) / keys.len();
            assert!(times < 60, "{} is counted {times} times", shape(0));
        }
    }

    #[test]
    fn keys_of_the_lowest_and_highest_bytes_are_found() {
        let bytes = [0, 1, 0xfe, 0xff];
        let key =
            |number: usize| (0..=number % 5).map(move |at| bytes[(number / 5) >> (2 * at) & 3]);
        let keys: std::collections::BTreeSet<Vec<u8>> =
            (0..5120).map(|number| key(number).collect()).collect();
        for value_bytes in [0, 1 << 20, 5 << 20] {
            counted(&Vec::from_iter(keys.clone()), value_bytes);
        }
        counted(&[], 0);
    }
}
