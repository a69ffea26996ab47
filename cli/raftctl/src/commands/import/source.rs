//! The bytes of the input, which each pass reads again. Those of a pipe are kept in a temporary file.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write as _, stdin},
    ops::Range,
    os::fd::AsFd as _,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use raftlog_client::Error;
use tempfile::SpooledTempFile;

use crate::terminal::failure::CliError;

/// A smaller input needs no directory for temporary files, which a pod may lack.
const IN_MEMORY_BYTES_MAX: usize = 16 << 20;

trait SeekableInput: Read + Seek + Send {}

impl<T: Read + Seek + Send> SeekableInput for T {}

#[derive(Clone)]
pub(super) struct ImportSource {
    content: Arc<Mutex<dyn SeekableInput>>,
    /// The bytes that were checked, as a file may grow. `None` for an input that is read once.
    range: Option<Range<u64>>,
}

pub(super) fn open(path: &Path) -> Result<File, CliError> {
    let file = if path.as_os_str() == "-" {
        stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
    };
    file.map_err(|error| {
        CliError::usage(format!(
            "cannot read {}: {error}; give a file, or - for standard input",
            path.display()
        ))
    })
}

pub(super) fn is_regular(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.is_file())
}

/// It has no name, so it vanishes with the process.
pub(super) fn temporary_file() -> SpooledTempFile {
    tempfile::spooled_tempfile(IN_MEMORY_BYTES_MAX)
}

pub(super) fn temporary_file_failure(error: impl std::fmt::Display) -> String {
    format!("cannot keep the input in a temporary file: {error}; set TMPDIR to a directory with room for it")
}

/// Unlike a blocking task, a thread that waits for a pipe does not hold up the end of the process.
pub(super) fn spawn(read: impl FnOnce() + Send + 'static) -> Result<(), Error> {
    let started = thread::Builder::new().name("input".to_owned()).spawn(read);
    started
        .map(drop)
        .map_err(|error| Error::Failed(format!("cannot start a thread: {error}; see ulimit -u")))
}

impl ImportSource {
    pub(super) fn live(file: File) -> Self {
        Self {
            content: Arc::new(Mutex::new(file)),
            range: None,
        }
    }

    /// Keeps what `read` reads of the file.
    pub(super) fn record<T>(
        mut file: File,
        read: impl FnOnce(&mut dyn Read) -> Result<T, Error>,
    ) -> Result<(Self, T), Error> {
        if is_regular(&file) {
            let start = file.stream_position().map_err(|error| unseekable(&error))?;
            let result = read(&mut file)?;
            return Ok((Self::up_to_position(file, start)?, result));
        }
        let mut pipe = RecordedPipe {
            pipe: file,
            copy: temporary_file(),
            failure: None,
        };
        let result = read(&mut pipe);
        match pipe.failure {
            Some(failure) => Err(Error::Failed(failure)),
            None => Ok((Self::up_to_position(pipe.copy, 0)?, result?)),
        }
    }

    fn up_to_position(mut content: impl SeekableInput + 'static, start: u64) -> Result<Self, Error> {
        let end = content.stream_position().map_err(|error| unseekable(&error))?;
        Ok(Self {
            content: Arc::new(Mutex::new(content)),
            range: Some(start..end),
        })
    }

    /// Begins a pass.
    pub(super) fn rewound(&self) -> Result<Self, Error> {
        if let Some(range) = &self.range {
            let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
            content
                .seek(SeekFrom::Start(range.start))
                .map_err(|error| unseekable(&error))?;
        }
        Ok(self.clone())
    }

    /// How far it was read; 0 for a pipe that is read once.
    pub(super) fn offset(&self) -> u64 {
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        content.stream_position().unwrap_or(0)
    }
}

impl Read for ImportSource {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut content = self.content.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(rest) = &mut self.range else {
            return content.read(buffer);
        };
        let length = (&mut *content)
            .take(rest.end.saturating_sub(rest.start))
            .read(buffer)?;
        if length == 0 && !rest.is_empty() && !buffer.is_empty() {
            return Err(io::Error::other("it has become shorter since it was checked"));
        }
        rest.start += length as u64;
        Ok(length)
    }
}

fn unseekable(error: &io::Error) -> Error {
    Error::Failed(format!(
        "cannot read the input twice: {error}; pass it through a pipe"
    ))
}

struct RecordedPipe {
    pipe: File,
    copy: SpooledTempFile,
    failure: Option<String>,
}

impl Read for RecordedPipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.pipe.read(buffer)?;
        let copied = self.copy.write_all(&buffer[..length]);
        copied.inspect_err(|error| self.failure = Some(temporary_file_failure(error)))?;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    fn record(file: File) -> ImportSource {
        let read = |input: &mut dyn Read| Ok(io::copy(input, &mut io::sink()).unwrap());
        ImportSource::record(file, read).unwrap().0
    }

    #[test]
    fn each_pass_gets_all_of_a_pipe_that_exceeds_the_memory() {
        let (reader, mut writer) = io::pipe().unwrap();
        let text = "x".repeat(IN_MEMORY_BYTES_MAX) + "end";
        let written = text.clone();
        let writing = thread::spawn(move || writer.write_all(written.as_bytes()));
        let source = record(OwnedFd::from(reader).into());
        writing.join().unwrap().unwrap();
        for _ in 0..2 {
            assert!(io::read_to_string(source.rewound().unwrap()).unwrap() == text);
        }
    }

    #[test]
    fn pass_gets_only_what_was_checked_of_a_file() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"checked").unwrap();
        let source = record(file.reopen().unwrap());
        file.write_all(b", and more").unwrap();
        assert_eq!(io::read_to_string(source.rewound().unwrap()).unwrap(), "checked");
        file.as_file().set_len(1).unwrap();
        assert!(io::read_to_string(source.rewound().unwrap()).is_err());
    }
}
