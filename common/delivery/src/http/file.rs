//! Settings that are read from files, and read again before each attempt: tokens and CA certificates are renewed while
//! the replicator runs.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::anyhow;
use raftlog_tls::secrets::redacted_path;
use raftlog_tls::text_encoding;
use tokio::task::spawn_blocking;
use tracing::warn;

/// The largest file, which has room for all CA certificates that a system trusts.
const BYTES_MAX: u64 = 4 << 20;

/// A value that is made from the contents of a file.
pub(super) struct FileBackedSetting<T> {
    flag: &'static str,
    path: PathBuf,
    /// The error is a phrase without the contents, which may be secret.
    parse: fn(&[u8]) -> anyhow::Result<T>,
    /// The last valid contents, and their value.
    last: Option<(Vec<u8>, Arc<T>)>,
    /// Why the file could not be used the last time.
    error: Option<String>,
}

impl<T> FileBackedSetting<T> {
    pub(super) fn new(flag: &'static str, path: PathBuf, parse: fn(&[u8]) -> anyhow::Result<T>) -> Self {
        Self {
            flag,
            path,
            parse,
            last: None,
            error: None,
        }
    }

    /// The value of the current contents. If they cannot be used, for example because they are just being written,
    /// the last valid contents stay in use. The error is one line.
    pub(super) async fn value(&mut self) -> anyhow::Result<Arc<T>> {
        let error = self.read().await.err().map(|error| {
            let flag = self.flag;
            let path = redacted_path(&self.path);
            format!("cannot use the file of {flag}, {path}: {error}")
        });
        if error != self.error {
            if let (Some(error), Some(_)) = (&error, &self.last) {
                warn!(
                    flag = self.flag,
                    error, "{error}; its previous contents stay in use"
                );
            }
            self.error.clone_from(&error);
        }
        match &self.last {
            Some((_, value)) => Ok(Arc::clone(value)),
            None => Err(anyhow!(error.unwrap_or_default())),
        }
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        let path = self.path.clone();
        let reading = spawn_blocking(move || contents(&path));
        let contents = reading.await.map_err(anyhow::Error::msg)?;
        let contents = contents.map_err(anyhow::Error::msg)?;
        if self.last.as_ref().is_none_or(|(last, _)| *last != contents) {
            let value = (self.parse)(&text_encoding::decode(&contents))?;
            self.last = Some((contents, Arc::new(value)));
        }
        Ok(())
    }
}

fn contents(path: &Path) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    let bytes = File::open(path)?.take(BYTES_MAX + 1).read_to_end(&mut contents)?;
    if bytes as u64 > BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {BYTES_MAX} bytes")));
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn number(contents: &[u8]) -> anyhow::Result<u64> {
        let text = std::str::from_utf8(contents)?;
        text.parse().map_err(|_| anyhow!("it is no number"))
    }

    #[tokio::test]
    async fn the_last_valid_contents_stay_in_use() {
        let directory = tempfile::TempDir::new().unwrap();
        let path = directory.path().join("number");
        let mut file = FileBackedSetting::new("--number", path.clone(), number);
        let missing = file.value().await.unwrap_err().to_string();
        assert!(
            missing.contains("--number") && missing.contains("No such file"),
            "{missing}"
        );
        for (contents, expected) in [
            (&b"x"[..], None),
            (b"7", Some(7)),
            (b"", Some(7)),
            (b"8", Some(8)),
            (&vec![b'0'; 5 << 20], Some(8)),
            (b"9", Some(9)),
        ] {
            fs::write(&path, contents).unwrap();
            assert_eq!(file.value().await.ok().as_deref().copied(), expected);
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(*file.value().await.unwrap(), 9);
    }
}
