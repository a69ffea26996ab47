//! Reads and checks lines on a thread of its own, while earlier operations are being committed.

use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read, stdin},
    os::fd::AsFd as _,
    path::Path,
    thread,
};

use anyhow::{Context as _, anyhow, ensure};
use raftlog_client::Error;
use tokio::sync::mpsc;

use super::operation::{Operation, Sequence};
use crate::{failure::Failure, json_line};

/// JSON takes up to six bytes for a byte of data, and raftctl prints the 1 MiB of an operation under two names.
const LINE_BYTES_MAX: u64 = 16 << 20;
const BUFFER_BYTES: usize = 128 << 10;
/// This many parts are read ahead, which fills the next submission.
const PARTS_MAX: usize = 16;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The content of the lines that have arrived together: one line, and at most [`BUFFER_BYTES`] more.
#[derive(Debug, Default)]
pub(super) struct Part {
    pub(super) operations: Vec<Operation>,
    pub(super) bytes: u64,
    /// The number of skipped operations whose subject begins with `$`.
    pub(super) reserved: u64,
    pub(super) stubs: u64,
    /// The last part says whether the input has ended, or has a bad line next.
    pub(super) end: Option<Result<(), Error>>,
}

pub(super) fn open(path: &Path) -> Result<File, Failure> {
    let file = if path.as_os_str() == "-" {
        stdin().as_fd().try_clone_to_owned().map(File::from)
    } else {
        File::open(path)
    };
    file.map_err(|error| {
        Failure::usage(format!(
            "cannot read {}: {error}; give a file, or - for standard input",
            path.display()
        ))
    })
}

pub(super) fn start(file: File) -> Result<mpsc::Receiver<Part>, Failure> {
    let (sender, receiver) = mpsc::channel(PARTS_MAX);
    let read = move || {
        let mut reader = Reader::new(file);
        loop {
            let part = reader.read_part();
            let is_last = part.end.is_some();
            if sender.blocking_send(part).is_err() || is_last {
                return;
            }
        }
    };
    let started = thread::Builder::new().name("input".to_owned()).spawn(read);
    started
        .map(|_| receiver)
        .map_err(|error| Failure::failed(format!("cannot start a thread: {error}; see ulimit -u")))
}

struct Reader<R> {
    source: BufReader<R>,
    line: u64,
    sequence: Sequence,
}

impl<R: Read> Reader<R> {
    fn new(source: R) -> Self {
        Self {
            source: BufReader::with_capacity(BUFFER_BYTES, source),
            line: 0,
            sequence: Sequence::default(),
        }
    }

    /// Waits for one line only, so that a slow pipe delays no operation that has arrived.
    fn read_part(&mut self) -> Part {
        let mut part = Part::default();
        loop {
            self.line += 1;
            if let Err(error) = self.read_line(&mut part) {
                let message = format!("line {}: {error:#}; correct the input", self.line);
                part.end = Some(Err(Error::Invalid(message)));
            }
            if part.end.is_some() || !self.source.buffer().contains(&b'\n') {
                return part;
            }
        }
    }

    fn read_line(&mut self, part: &mut Part) -> anyhow::Result<()> {
        let mut text = Vec::new();
        let mut limited = self.source.by_ref().take(LINE_BYTES_MAX + 1);
        let bytes = limited
            .read_until(b'\n', &mut text)
            .context("it cannot be read")? as u64;
        ensure!(
            bytes <= LINE_BYTES_MAX,
            "it is longer than {LINE_BYTES_MAX} bytes, which no operation needs"
        );
        if bytes == 0 {
            part.end = Some(Ok(()));
            return Ok(());
        }
        part.bytes += bytes;
        // Joined files have a mark at the beginning of each.
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text);
        for printed in json_line::parse(text).map_err(|error| anyhow!("{error}"))? {
            if printed.subject.starts_with('$') {
                part.reserved += 1;
            } else if printed.is_stub() {
                part.stubs += 1;
            } else {
                part.operations.push(self.sequence.add(self.line, printed)?);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The IDs of all operations, and the end of the input.
    fn read(source: impl Read) -> (Vec<u128>, Result<(), Error>) {
        let mut reader = Reader::new(source);
        let mut ids = Vec::new();
        loop {
            let part = reader.read_part();
            ids.extend(part.operations.iter().map(|operation| operation.id));
            if let Some(end) = part.end {
                return (ids, end);
            }
        }
    }

    #[test]
    fn ids_do_not_depend_on_the_form_of_the_lines() {
        let read_form = |form: &str| read(form.replace('@', r#"{"data":"a"}"#).as_bytes());
        let (ids, _) = read_form("@\n@\n");
        assert_ne!(ids[0], ids[1]);
        for form in [
            "@\n@",
            "\u{feff}@\r\n \r\n\u{feff}@\n\n",
            "id: 1\ndata: @\n\n{\"operation_hex\":\"61\"}\n",
            r#"{"operations":[@,{"subject":"$tick","data":"t"},@]}"#,
        ] {
            assert_eq!(read_form(form), (ids.clone(), Ok(())), "{form}");
        }
    }

    #[test]
    fn bad_line_is_named_after_the_operations_before_it() {
        for (line, expected) in [
            (&br#"{"data":"cut o"#[..], "EOF"),
            (br#"{"data":""}"#, "at least 1 byte"),
            (br#"{"data":"a","time":5}"#, "`time`"),
            (br#"{"data":"a","headers":{"A":""}}"#, "a-z"),
            (b"\xff\xfe{\0", "UTF-8"),
            (b"\x1f\x8b\x08", "uncompressed"),
            (b"INDEX  TERM", "-o json"),
        ] {
            let text = [&b"{\"data\":\"a\"}\n\n"[..], line].concat();
            let (ids, end) = read(text.as_slice());
            let error = end.unwrap_err().to_string();
            assert_eq!(ids.len(), 1);
            assert!(
                error.starts_with("line 3: ") && error.contains(expected),
                "{error}"
            );
            assert!(!error.contains("line 1"), "{error}");
        }
    }

    #[test]
    fn endless_line_is_refused() {
        let (_, end) = read(std::io::repeat(b' '));
        assert!(end.unwrap_err().to_string().contains("longer than"));
    }
}
