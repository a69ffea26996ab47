//! A local folder as an object store.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _, Write as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use tempfile::Builder;

use crate::{
    error::Error,
    objects::{Answer, Created, Objects},
};

/// Names of files that are being written begin with this. After a crash such a file remains, and can be deleted.
const INCOMPLETE: &str = ".incomplete-";

/// A local folder.
#[derive(Debug, Clone)]
pub(crate) struct Folder {
    path: Arc<Path>,
    url: String,
}

impl Folder {
    /// Opens a folder. With `create`, a missing folder is created.
    pub(crate) fn open(path: &Path, create: bool) -> Result<Self, Error> {
        let failed =
            |why: String| Error::lasting(format!("cannot open the archive {}: {why}", path.display()));
        if create {
            fs::create_dir_all(path).map_err(|error| failed(format!("{error}; check the path")))?;
        }
        if !path.is_dir() {
            return Err(failed("there is no such folder; check the URL".to_owned()));
        }
        Ok(Self {
            path: path.into(),
            url: format!("file://{}", path.display()),
        })
    }

    /// Runs a call that blocks, on a thread for such calls.
    fn run<'a, T: Send + 'static>(
        &'a self,
        action: &'a str,
        call: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Answer<'a, T> {
        let path = Arc::clone(&self.path);
        Box::pin(async move {
            let done = tokio::task::spawn_blocking(move || call(&path)).await;
            let done = done.unwrap_or_else(|panicked| Err(io::Error::other(panicked)));
            done.map_err(|error| {
                Error::temporary(format!(
                    "cannot {action} {}: {error}; check the disk and the permissions",
                    self.url
                ))
            })
        })
    }
}

impl Objects for Folder {
    fn url(&self) -> &str {
        &self.url
    }

    fn create<'a>(&'a self, name: &'a str, object: Bytes) -> Answer<'a, Created> {
        let name = name.to_owned();
        self.run("write to", move |path| create(path, &name, &object))
    }

    fn read<'a>(&'a self, name: &'a str, bytes_max: u64) -> Answer<'a, Option<Bytes>> {
        let name = name.to_owned();
        self.run("read from", move |path| {
            let file = match File::open(path.join(name)) {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
                file => file?,
            };
            let length = file.metadata()?.len().min(bytes_max);
            let mut object = Vec::with_capacity(usize::try_from(length).unwrap_or(0));
            file.take(bytes_max).read_to_end(&mut object)?;
            Ok(Some(object.into()))
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> Answer<'a, Vec<(String, u64)>> {
        let folder = folder.to_owned();
        self.run("list", move |path| {
            let (mut found, mut folders) = (Vec::new(), vec![folder]);
            while let Some(folder) = folders.pop() {
                for (name, metadata) in entries(&path.join(&folder))? {
                    let name = format!("{folder}/{name}");
                    if metadata.is_dir() {
                        folders.push(name);
                    } else {
                        found.push((name, metadata.len()));
                    }
                }
            }
            Ok(found)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Answer<'a, ()> {
        let name = name.to_owned();
        self.run("delete from", move |path| {
            let file = path.join(name);
            match fs::remove_file(&file) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => {
                    // This fails unless the object was the last in its folder.
                    let _ = file.parent().filter(|folder| *folder != path).map(fs::remove_dir);
                    Ok(())
                }
            }
        })
    }

    fn folders(&self) -> Answer<'_, Vec<String>> {
        self.run("list", |path| {
            let folders = entries(path)?
                .into_iter()
                .filter(|(_, metadata)| metadata.is_dir());
            Ok(folders.map(|(name, _)| name).collect())
        })
    }
}

/// The content of a folder, which may not exist, without incomplete files.
fn entries(folder: &Path) -> io::Result<Vec<(String, fs::Metadata)>> {
    let entries = match fs::read_dir(folder) {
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

fn create(root: &Path, name: &str, object: &[u8]) -> io::Result<Created> {
    let path = root.join(name);
    let folder = path.parent().unwrap_or(root);
    create_folders(root, folder)?;
    let mut file = Builder::new().prefix(INCOMPLETE).tempfile_in(folder)?;
    file.write_all(object)?;
    file.as_file().sync_all()?;
    match file.persist_noclobber(&path) {
        Ok(_) => sync(folder).map(|()| Created::Now),
        // The other writer may not have synced the folder yet.
        Err(error) if error.error.kind() == ErrorKind::AlreadyExists => {
            sync(folder).map(|()| Created::Before)
        }
        Err(error) => Err(error.error),
    }
}

/// Creates the missing folders between `root` and `folder`, so that they survive a power failure.
fn create_folders(root: &Path, folder: &Path) -> io::Result<()> {
    let mut missing: Vec<PathBuf> = folder
        .ancestors()
        .take_while(|above| *above != root && !above.is_dir())
        .map(Path::to_owned)
        .collect();
    while let Some(next) = missing.pop() {
        match fs::create_dir(&next) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => sync(next.parent().unwrap_or(root))?,
        }
    }
    Ok(())
}

fn sync(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn objects_are_created_once_and_read_back() {
        let place = tempfile::tempdir().unwrap();
        let path = place.path().join("new/archive");
        assert!(
            Folder::open(&path, false)
                .unwrap_err()
                .to_string()
                .contains("no such folder")
        );
        let folder = Folder::open(&path, true).unwrap();
        assert_eq!(folder.create("a/b/c", "first".into()).await, Ok(Created::Now));
        assert_eq!(folder.create("a/b/c", "second".into()).await, Ok(Created::Before));
        assert_eq!(folder.read("a/b/c", 99).await, Ok(Some("first".into())));
        assert_eq!(folder.read("a/b/c", 3).await, Ok(Some("fir".into())));
        assert_eq!(folder.read("a/x", 99).await, Ok(None));
        // The rest of a write that a crash interrupted.
        fs::write(path.join("a/b/.incomplete-x"), "x").unwrap();
        assert_eq!(folder.list("a").await, Ok(vec![("a/b/c".to_owned(), 5)]));
        assert_eq!(folder.list("b").await, Ok(Vec::new()));
        assert_eq!(folder.folders().await, Ok(vec!["a".to_owned()]));
        folder.create("a/d/e", "last".into()).await.unwrap();
        folder.delete("a/d/e").await.unwrap();
        assert!(!path.join("a/d").exists());
    }
}
