//! Reads one operation from a whole file.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use raftlog_proto::OPERATION_BYTES_MAX;

use super::plain_text::{self, REMOVED_BYTES_MAX};

/// Reads the file; `-` is standard input.
pub(super) fn read(path: &Path, is_raw: bool) -> anyhow::Result<Bytes> {
    let is_stdin = path == Path::new("-");
    let source = if is_stdin {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    };
    let mut content = Vec::new();
    let limit = u64::try_from(OPERATION_BYTES_MAX + REMOVED_BYTES_MAX).unwrap_or(u64::MAX);
    let read = if is_stdin {
        io::stdin().take(limit).read_to_end(&mut content)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut content))
    };
    read.map_err(|error| anyhow!("cannot read {source}: {error}"))?;
    if !is_raw {
        plain_text::remove_mark(&mut content, &source)?;
        plain_text::check(&content, &source)?;
    }
    match content.len() {
        0 => bail!("{source} is empty, and an operation has at least 1 byte"),
        1..=OPERATION_BYTES_MAX => Ok(content.into()),
        _ => bail!(
            "{source} is longer than {OPERATION_BYTES_MAX} bytes, the maximum for an operation: shorten it, or submit its lines with \
             --stdin"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_one_operation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("operation");
        let largest = vec![b'x'; OPERATION_BYTES_MAX];
        let marked = [b"\xef\xbb\xbf", &largest[..]].concat();
        for (content, is_raw, expected) in [
            (
                &b"{\r\n  \"a\": 1\n}\n"[..],
                false,
                Ok(&b"{\r\n  \"a\": 1\n}\n"[..]),
            ),
            (b"\xef\xbb\xbfa\n", false, Ok(b"a\n")),
            (b"\xef\xbb\xbfa\n", true, Ok(b"\xef\xbb\xbfa\n")),
            (&marked, false, Ok(&largest)),
            (&marked, true, Err("longer than")),
            (b"\xff\xfea\0", false, Err("is UTF-16")),
            (b"\0a", false, Err("NUL")),
            (b"\0a", true, Ok(b"\0a")),
            (b"\xef\xbb\xbf", false, Err("is empty")),
            (b"", true, Err("is empty")),
        ] {
            std::fs::write(&path, content).unwrap();
            let shown = content.get(..9).unwrap_or(content).escape_ascii();
            match (read(&path, is_raw), expected) {
                (Ok(operation), Ok(expected)) => assert_eq!(operation, expected, "{shown}"),
                (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{shown}: {error}"),
                (result, _) => panic!("{shown}: {result:?}"),
            }
        }
        assert!(read(directory.path(), false).is_err());
        assert!(
            read(&directory.path().join("none"), false)
                .unwrap_err()
                .to_string()
                .contains("none")
        );
    }
}
