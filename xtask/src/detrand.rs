//! Gives every build of etcd the same texts.
//!
//! Go's protobuf library varies the spaces in JSON, in its text format and in its errors, by the
//! lowest bit of a hash of the running executable (its package `detrand`). The tests compare those
//! texts with Quorate's, which are those for the bit 0. The library has no switch, and Go allows no
//! overlay in its module cache, so zeros are appended to the executable, which the loader ignores.

use std::fs;
use std::path::Path;

use crate::Result;

/// The library hashes the size of the file, and this many evenly spaced samples.
const SAMPLES: usize = 8;
const SAMPLE_BYTES: usize = 64;

/// Makes the executable write single, ordinary spaces.
pub(crate) fn settle(file: &Path) -> Result<()> {
    let mut bytes =
        fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    pad(&mut bytes);
    fs::write(file, bytes).map_err(|error| format!("cannot write {}: {error}", file.display()))
}

fn pad(bytes: &mut Vec<u8>) {
    while hash(bytes) % 2 == 1 {
        bytes.push(0);
    }
}

/// FNV-1 with 64 bits.
fn hash(bytes: &[u8]) -> u64 {
    let size = (bytes.len() as u64).to_le_bytes();
    let sample = |index| bytes[index * bytes.len() / SAMPLES..].iter().take(SAMPLE_BYTES);
    let hashed = size.iter().chain((0..SAMPLES).flat_map(sample));
    hashed.fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
        hash.wrapping_mul(0x0000_0100_0000_01b3) ^ u64::from(*byte)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_with_an_odd_hash_grows() {
        for (size, padded) in [(1024, 1025), (1025, 1025)] {
            let mut bytes = vec![0; size];
            pad(&mut bytes);
            assert_eq!(bytes.len(), padded);
        }
    }
}
