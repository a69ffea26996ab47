//! Searches every byte of a directory for a secret. It uses no decoder of the product, which would skip what it believes to be unused.

use std::fs;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use memchr::memmem;
use zstd::dict::DecoderDictionary;

/// Each sector of a log begins with a stamp, which may stand in the middle of a secret.
const SECTOR_BYTES: usize = 512;
const STAMP_BYTES: usize = 8;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const DICTIONARY_MAGIC: [u8; 4] = [0x37, 0xa4, 0x30, 0xec];
/// The head of a chunk has the length of its dictionary here.
const DICTIONARY_LENGTH_AT: usize = 88;

/// The files under a directory that have the secret: as it is, across sectors, or in a zstd frame, also one with a dictionary. Files may vanish meanwhile.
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
    let dictionary = DecoderDictionary::copy(dictionary_of(bytes).unwrap_or_default());
    is_in(bytes)
        || is_in(&payloads.concat())
        || memmem::find_iter(bytes, &ZSTD_MAGIC).any(|at| is_in(&decompress(&bytes[at..], &dictionary)))
}

fn dictionary_of(file: &[u8]) -> Option<&[u8]> {
    let is_chunk = file.starts_with(b"rlchunk3") || file.starts_with(b"rlchunk4");
    let length = file
        .get(DICTIONARY_LENGTH_AT..)?
        .first_chunk()
        .filter(|_| is_chunk)?;
    let start = memmem::find(file, &DICTIONARY_MAGIC)?;
    file[start..].get(..u32::from_le_bytes(*length) as usize)
}

/// Decompresses as much as possible of the zstd frame at the start.
fn decompress(bytes: &[u8], dictionary: &DecoderDictionary<'_>) -> Vec<u8> {
    let mut plain = Vec::new();
    let decoder = zstd::Decoder::with_prepared_dictionary(bytes, dictionary).expect("there is memory");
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
