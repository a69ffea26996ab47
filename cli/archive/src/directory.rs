//! A local directory as an object store.

use std::{
    fs::{self, File, Permissions, TryLockError},
    io::{self, ErrorKind, Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use tempfile::{Builder, NamedTempFile};

use crate::{
    backend::{ArchiveFuture, CreateObjectOutcome, ObjectStoreBackend, ReplaceObjectOutcome},
    error::ArchiveError,
    store::ArchiveStore,
};

/// Names of files that are being written begin with this. After a crash such a file remains, and can be deleted.
const INCOMPLETE: &str = ".incomplete-";
/// An archiver locks this file while it replaces an object.
const LOCK: &str = ".lock";
/// The umask is subtracted from this, as for any new file.
const FILE_MODE: u32 = 0o666;

#[derive(Debug, Clone)]
pub(crate) struct FilesystemObjectStore {
    path: Arc<Path>,
    url: String,
    canonical_url: String,
}

impl FilesystemObjectStore {
    pub(crate) fn open(path: &Path, if_missing: MissingDirectoryPolicy) -> Result<Self, ArchiveError> {
        let failed = |why: String| {
            ArchiveError::permanent(format!("cannot open the archive {}: {why}", path.display()))
        };
        if if_missing == MissingDirectoryPolicy::Create {
            fs::create_dir_all(path).map_err(|error| failed(format!("{error}; check the path")))?;
        }
        if !path.is_dir() {
            return Err(failed("there is no such directory; check the URL".to_owned()));
        }
        let canonical = fs::canonicalize(path).map_err(|error| failed(format!("{error}; check the path")))?;
        Ok(Self {
            path: path.into(),
            canonical_url: format!("file://{}", canonical.display()),
            url: format!("file://{}", path.display()),
        })
    }

    /// Runs a call that blocks, on a thread for such calls.
    fn run_blocking<'a, T: Send + 'static>(
        &'a self,
        action: &'a str,
        object: Option<&'a str>,
        call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> ArchiveFuture<'a, T> {
        let path = Arc::clone(&self.path);
        Box::pin(async move {
            let done = tokio::task::spawn_blocking(move || call(&path)).await;
            let done = done.unwrap_or_else(|panicked| Err(io::Error::other(panicked)));
            done.map_err(|error| {
                let object = object.map_or_default(|name| format!(" (object {name})"));
                ArchiveError::temporary(format!(
                    "cannot {action} {}{object}: {error}; check the disk and the permissions",
                    self.url
                ))
            })
        })
    }
}

impl ObjectStoreBackend for FilesystemObjectStore {
    fn url(&self) -> &str {
        &self.url
    }

    fn canonical_url(&self) -> &str {
        &self.canonical_url
    }

    fn create<'a>(&'a self, name: &'a str, object: Bytes) -> ArchiveFuture<'a, CreateObjectOutcome> {
        let owned = name.to_owned();
        self.run_blocking("write to", Some(name), move |path| create(path, &owned, &object))
    }

    fn replace<'a>(
        &'a self,
        name: &'a str,
        old: Bytes,
        new: Bytes,
    ) -> ArchiveFuture<'a, ReplaceObjectOutcome> {
        let owned = name.to_owned();
        self.run_blocking("replace an object of", Some(name), move |path| {
            replace(path, &owned, &old, &new)
        })
    }

    fn remove_incomplete<'a>(&'a self, directory: &'a str) -> ArchiveFuture<'a, ()> {
        let directory = directory.to_owned();
        self.run_blocking("delete from", None, move |path| {
            remove_incomplete(&path.join(directory))
        })
    }

    fn read<'a>(&'a self, name: &'a str, bytes_max: u64) -> ArchiveFuture<'a, Option<Bytes>> {
        let owned = name.to_owned();
        self.run_blocking("read from", Some(name), move |path| {
            let file = match File::open(path.join(owned)) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                file => file?,
            };
            let length = file.metadata()?.len().min(bytes_max);
            let mut object = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
            file.take(bytes_max).read_to_end(&mut object)?;
            Ok(Some(object.into()))
        })
    }

    fn list<'a>(
        &'a self,
        directory: &'a str,
        _after: Option<&'a str>,
    ) -> ArchiveFuture<'a, Vec<(String, u64)>> {
        let directory = directory.to_owned();
        self.run_blocking("list", None, move |path| {
            let mut found = Vec::new();
            let mut directories = vec![directory];
            while let Some(directory) = directories.pop() {
                for (name, metadata) in entries(&path.join(&directory))? {
                    let name = format!("{directory}/{name}");
                    if metadata.is_dir() {
                        directories.push(name);
                    } else {
                        found.push((name, metadata.len()));
                    }
                }
            }
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> ArchiveFuture<'a, ()> {
        let owned = name.to_owned();
        self.run_blocking("delete from", Some(name), move |path| {
            let file = path.join(owned);
            match fs::remove_file(&file) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => {
                    // This fails unless the object was the last in its directory.
                    let _ = file
                        .parent()
                        .filter(|directory| *directory != path)
                        .map(fs::remove_dir);
                    Ok(())
                }
            }
        })
    }

    fn directories(&self) -> ArchiveFuture<'_, Vec<String>> {
        self.run_blocking("list", None, |path| {
            let directories = entries(path)?
                .into_iter()
                .filter(|(_, metadata)| metadata.is_dir());
            Ok(directories.map(|(name, _)| name).collect())
        })
    }
}

/// The content of a directory, which may not exist, without incomplete files.
fn entries(directory: &Path) -> io::Result<Vec<(String, fs::Metadata)>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_str().filter(|name| !name.starts_with('.')) {
            match entry.metadata() {
                // Retention has just deleted it.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                metadata => found.push((name.to_owned(), metadata?)),
            }
        }
    }
    Ok(found)
}

fn create(root: &Path, name: &str, object: &[u8]) -> io::Result<CreateObjectOutcome> {
    let path = root.join(name);
    let directory = path.parent().unwrap_or(root);
    create_directories(root, directory)?;
    match write_incomplete(directory, object)?.persist_noclobber(&path) {
        Ok(_) => fsync(directory).map(|()| CreateObjectOutcome::Created),
        // The other writer may not have fsynced the directory yet.
        Err(error) if error.error.kind() == ErrorKind::AlreadyExists => {
            fsync(directory).map(|()| CreateObjectOutcome::AlreadyExists)
        }
        Err(error) => Err(error.error),
    }
}

fn replace(root: &Path, name: &str, old: &[u8], new: &[u8]) -> io::Result<ReplaceObjectOutcome> {
    let path = root.join(name);
    let directory = path.parent().unwrap_or(root);
    let file = write_incomplete(directory, new)?;
    let lock = File::create(root.join(LOCK))?;
    lock.lock()?;
    if fs::read(&path)? != old {
        return Ok(ReplaceObjectOutcome::Conflict);
    }
    file.persist(&path)?;
    fsync(directory).map(|()| ReplaceObjectOutcome::Replaced)
}

fn write_incomplete(directory: &Path, object: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = Builder::new()
        .prefix(INCOMPLETE)
        .permissions(Permissions::from_mode(FILE_MODE))
        .tempfile_in(directory)?;
    // The lock only keeps `remove_incomplete` away, so a file system without locks can still be written to.
    let _ = file.as_file().try_lock();
    file.write_all(object)?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn remove_incomplete(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        match remove_if_abandoned(&entry?) {
            // Its writer has just finished, or retention has deleted it.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    fsync(directory)
}

fn remove_if_abandoned(entry: &fs::DirEntry) -> io::Result<()> {
    if entry.file_type()?.is_dir() {
        return remove_incomplete(&entry.path());
    }
    // A writer has its lock before the first byte.
    if !entry.file_name().to_string_lossy().starts_with(INCOMPLETE) || entry.metadata()?.len() == 0 {
        return Ok(());
    }
    match File::open(entry.path())?.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Ok(()),
        Ok(()) | Err(TryLockError::Error(_)) => fs::remove_file(entry.path()),
    }
}

/// Creates the missing directories between `root` and `directory`, so that they survive a power failure.
fn create_directories(root: &Path, directory: &Path) -> io::Result<()> {
    let mut missing: Vec<PathBuf> = directory
        .ancestors()
        .take_while(|above| *above != root && !above.is_dir())
        .map(Path::to_owned)
        .collect();
    while let Some(next) = missing.pop() {
        match fs::create_dir(&next) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => fsync(next.parent().unwrap_or(root))?,
        }
    }
    Ok(())
}

fn fsync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

/// The way to open an archive whose directory does not exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingDirectoryPolicy {
    /// Create the directory and its parents.
    Create,
    /// Return an error.
    Fail,
}

/// Opens the archive in a local directory.
pub fn open_directory(path: &Path, if_missing: MissingDirectoryPolicy) -> Result<ArchiveStore, ArchiveError> {
    Ok(ArchiveStore::new(Arc::new(FilesystemObjectStore::open(
        path, if_missing,
    )?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn objects_are_created_once_and_read_back() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("new/archive");
        assert!(
            FilesystemObjectStore::open(&path, MissingDirectoryPolicy::Fail)
                .unwrap_err()
                .to_string()
                .contains("no such directory")
        );
        let directory = FilesystemObjectStore::open(&path, MissingDirectoryPolicy::Create).unwrap();
        assert_eq!(
            directory.create("a/b/c", "first".into()).await,
            Ok(CreateObjectOutcome::Created)
        );
        assert_eq!(
            directory.create("a/b/c", "second".into()).await,
            Ok(CreateObjectOutcome::AlreadyExists)
        );
        assert_eq!(directory.read("a/b/c", 99).await, Ok(Some("first".into())));
        assert_eq!(directory.read("a/b/c", 3).await, Ok(Some("fir".into())));
        assert_eq!(directory.read("a/x", 99).await, Ok(None));
        // A file left by a write that a crash interrupted.
        fs::write(path.join("a/b/.incomplete-x"), "x").unwrap();
        assert_eq!(directory.list("a", None).await, Ok(vec![("a/b/c".to_owned(), 5)]));
        assert_eq!(directory.list("b", None).await, Ok(Vec::new()));
        assert_eq!(directory.directories().await, Ok(vec!["a".to_owned()]));
        directory.create("a/d/e", "last".into()).await.unwrap();
        directory.delete("a/d/e").await.unwrap();
        assert!(!path.join("a/d").exists());
    }
}
