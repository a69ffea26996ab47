//! The file in which `watch` stores the position of its output, so that it can continue there.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use crate::terminal::failure::CliError;

/// Longer than any token.
const BYTES_MAX: u64 = 4096;

/// The file given with `--resume-file`.
#[derive(Debug)]
pub(super) struct WatchResumeFile {
    path: PathBuf,
    /// The file that this process has written, and the length of its token.
    written: Option<(File, usize)>,
}

impl WatchResumeFile {
    pub(super) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            written: None,
        }
    }

    /// Reads the token; `None` if the file is absent or empty.
    pub(super) fn token(&self) -> Result<Option<String>, CliError> {
        let mut text = String::new();
        let read = File::open(&self.path).and_then(|file| file.take(BYTES_MAX).read_to_string(&mut text));
        match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.failure("read", &error)),
            Ok(_) => Ok(Some(raftlog_text::text_without_mark(&text).trim().to_owned())
                .filter(|token| !token.is_empty())),
        }
    }

    /// Explains where the token is from, for errors about it.
    pub(super) fn origin(&self) -> String {
        let path = self.path.display();
        format!(
            "the resume token is from {path}; if you can lose that position, remove the file to start from the beginning"
        )
    }

    /// Replaces the token atomically.
    pub(super) fn store(&mut self, token: Option<&str>) -> Result<(), CliError> {
        let token = token.ok_or_else(|| {
            CliError::failed("the server has sent no resume token: check that it is a member of the cluster, or omit --resume-file")
        })?;
        self.replace(token).map_err(|error| self.failure("write", &error))
    }

    /// Like [`WatchResumeFile::store`], and cheap enough for each operation. The token survives the end of the process. After a power failure,
    /// the file may have an earlier token.
    pub(super) fn advance(&mut self, token: &str) -> Result<(), CliError> {
        let written = match &self.written {
            Some((file, length)) if *length == token.len() => file.write_all_at(token.as_bytes(), 0),
            _ => self.replace(token),
        };
        written.map_err(|error| self.failure("write", &error))
    }

    fn replace(&mut self, token: &str) -> io::Result<()> {
        let directory = self.path.parent().filter(|directory| *directory != Path::new(""));
        let mut temporary = NamedTempFile::new_in(directory.unwrap_or(Path::new(".")))?;
        writeln!(temporary, "{token}")?;
        temporary.as_file().sync_all()?;
        self.written = Some((temporary.persist(&self.path)?, token.len()));
        Ok(())
    }

    fn failure(&self, verb: &str, error: &io::Error) -> CliError {
        let path = self.path.display();
        CliError::failed(format!(
            "cannot {verb} {path}: {error}; give a writable file with --resume-file"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_token_is_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cursor");
        let mut file = WatchResumeFile::new(&path);
        assert_eq!(file.token(), Ok(None), "there is no file");
        std::fs::write(&path, " \n").unwrap();
        assert_eq!(
            file.token(),
            Ok(None),
            "an empty file, as created by `touch` or `mktemp`"
        );
        std::fs::write(&path, "\u{feff}1.abc\r\n").unwrap();
        assert_eq!(file.token(), Ok(Some("1.abc".to_owned())), "saved by an editor");
        for token in ["1.abc", "1.def"] {
            file.store(Some(token)).unwrap();
            assert_eq!(file.token(), Ok(Some(token.to_owned())));
            assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{token}\n"));
        }
        for token in ["1.ghi", "1.j", "1.k", "1.lmno"] {
            file.advance(token).unwrap();
            assert_eq!(std::fs::read_to_string(&path).unwrap(), format!("{token}\n"));
        }
        assert_eq!(
            std::fs::read_dir(directory.path()).unwrap().count(),
            1,
            "no temporary file is left"
        );
    }

    #[test]
    fn error_names_the_file_that_cannot_be_read_or_written() {
        let directory = tempfile::tempdir().unwrap();
        let mut missing_directory = WatchResumeFile::new(&directory.path().join("no/cursor"));
        let names_the_file = |failure: CliError| matches!(failure, CliError::Exit { code: 1, message } if message.contains("no/cursor"));
        assert!(missing_directory.store(Some("1.abc")).is_err_and(names_the_file));
        assert!(WatchResumeFile::new(directory.path()).token().is_err());
        assert!(missing_directory.store(None).is_err());
        let binary = directory.path().join("binary");
        std::fs::write(&binary, [0xff; 9]).unwrap();
        assert!(WatchResumeFile::new(&binary).token().is_err());
    }
}
