//! Searches every byte of a directory for a secret. It uses no decoder of the product, which would skip what it believes to be unused.

use std::fs;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use memchr::memmem;

/// Each sector of a log begins with a stamp, which may stand in the middle of a secret.
const SECTOR_BYTES: usize = 512;
const STAMP_BYTES: usize = 8;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// The files under a directory that have the secret: as it is, across sectors, or in a zstd frame. Files may vanish meanwhile.
pub fn files_with(directory: &Path, secret: &[u8]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in unless_gone(fs::read_dir(directory))
        .into_iter()
        .flatten()
        .filter_map(unless_gone)
    {
        let path = entry.path();
        if path.is_dir() {
            found.extend(files_with(&path, secret));
        } else if path.is_file() && unless_gone(fs::read(&path)).is_some_and(|bytes| has(&bytes, secret)) {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn unless_gone<T>(result: io::Result<T>) -> Option<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        result => Some(result.expect("the search can read every file")),
    }
}

fn has(bytes: &[u8], secret: &[u8]) -> bool {
    let is_in = |bytes: &[u8]| memmem::find(bytes, secret).is_some();
    let payloads: Vec<_> = bytes
        .chunks(SECTOR_BYTES)
        .filter_map(|sector| sector.get(STAMP_BYTES..))
        .collect();
    is_in(bytes)
        || is_in(&payloads.concat())
        || memmem::find_iter(bytes, &ZSTD_MAGIC).any(|at| is_in(&decompress(&bytes[at..])))
}

/// Decompresses as much as possible of the zstd frame at the start.
fn decompress(bytes: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    let decoder = zstd::Decoder::with_buffer(bytes).expect("there is memory");
    let _ = decoder.single_frame().read_to_end(&mut plain);
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_found_across_sectors_and_in_frames() {
        let secret = b"secret".repeat(20);
        let split = [
            &[0; SECTOR_BYTES - 60][..],
            &secret[..60],
            &[1; STAMP_BYTES],
            &secret[60..],
        ]
        .concat();
        let compressed = [&b"head"[..], &zstd::bulk::compress(&secret, 1).unwrap(), b"tail"].concat();
        for bytes in [split, compressed] {
            assert_eq!(memmem::find(&bytes, &secret), None);
            assert!(has(&bytes, &secret));
            assert!(!has(&bytes, b"other"));
        }
    }
}
