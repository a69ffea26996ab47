//! Reads and checks the input on a thread of its own, while earlier operations are being committed.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read, Seek as _, stdin},
    os::fd::AsFd as _,
    path::Path,
    sync::Arc,
    thread,
};

use flate2::bufread::MultiGzDecoder;
use raftlog_archive::schedule_count::{PendingScheduleCount, PendingScheduleCounter};
use raftlog_client::Error;
use raftlog_time::UnixMicros;
use tokio::sync::mpsc;

use super::{
    formats::{ImportFormat, ImportInputNotes, ImportRecordDecoder, ImportStreamOrderError},
    operation::{ImportOperation, ImportSequencer},
    splitter::JsonRecordSplitter,
};
use crate::terminal::failure::CliError;

const BUFFER_BYTES: usize = 128 << 10;
/// This many parts are read ahead, which fills the next submission.
const PARTS_MAX: usize = 16;
/// No JSON begins with this byte.
const GZIP_FIRST_BYTE: u8 = 0x1f;

/// The content of the records that have arrived together: one record, and at most [`BUFFER_BYTES`] more.
#[derive(Debug, Default)]
pub(super) struct ImportInputBatch {
    pub(super) operations: Vec<ImportOperation>,
    /// How far a file was read.
    pub(super) offset: u64,
    /// The number of skipped operations whose subject begins with `$`, and of other stores' system events.
    pub(super) reserved: u64,
    pub(super) tombstones: u64,
    /// The schedules that are pending after the input so far.
    pub(super) pending_schedules: PendingScheduleCount,
    pub(super) notes: ImportInputNotes,
    /// The last part says why the input ends. [`Error::Invalid`] is a bad line. Any other error also casts doubt on the lines before it.
    pub(super) end: Option<Result<(), Error>>,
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

pub(super) fn start(
    file: Arc<File>,
    format: Option<ImportFormat>,
) -> Result<mpsc::Receiver<ImportInputBatch>, Error> {
    let (sender, receiver) = mpsc::channel(PARTS_MAX);
    let read = move || {
        let mut file = &*file;
        let mut reader = ImportInputReader::new(file, format);
        loop {
            let mut part = reader.read_part();
            part.offset = file.stream_position().unwrap_or(0);
            let is_last = part.end.is_some();
            if sender.blocking_send(part).is_err() || is_last {
                return;
            }
        }
    };
    let started = thread::Builder::new().name("input".to_owned()).spawn(read);
    started
        .map(|_| receiver)
        .map_err(|error| Error::Failed(format!("cannot start a thread: {error}; see ulimit -u")))
}

struct ImportInputReader<'a> {
    source: Box<dyn Read + 'a>,
    splitter: JsonRecordSplitter,
    decoder: ImportRecordDecoder,
    sequencer: ImportSequencer,
    schedules: PendingScheduleCounter,
}

impl<'a> ImportInputReader<'a> {
    fn new(source: impl Read + 'a, format: Option<ImportFormat>) -> Self {
        let mut source = BufReader::with_capacity(BUFFER_BYTES, source);
        // The next read reports an error.
        let is_gzip = matches!(source.fill_buf(), Ok([GZIP_FIRST_BYTE, ..]));
        Self {
            source: if is_gzip {
                Box::new(MultiGzDecoder::new(source))
            } else {
                Box::new(source)
            },
            splitter: JsonRecordSplitter::default(),
            decoder: ImportRecordDecoder::new(format),
            sequencer: ImportSequencer::default(),
            schedules: PendingScheduleCounter::due_through(UnixMicros(u64::MAX)),
        }
    }

    /// Reads once, so that a slow pipe delays no operation that has arrived.
    fn read_part(&mut self) -> ImportInputBatch {
        let mut part = ImportInputBatch::default();
        let filled = self.fill(&mut part);
        part.pending_schedules = self.schedules.count();
        let Err(error) = filled else {
            return part;
        };
        let place = self.splitter.place();
        part.end = Some(Err(if error.is::<io::Error>() {
            Error::Failed(format!(
                "{place}: the input cannot be read: {error}; give a complete file of JSON, or its gzip"
            ))
        } else if error.is::<ImportStreamOrderError>() {
            part.operations.clear();
            Error::Failed(format!("{place}: {error}"))
        } else {
            Error::Invalid(format!("{place}: {error:#}; correct the input"))
        }));
        part
    }

    fn fill(&mut self, part: &mut ImportInputBatch) -> anyhow::Result<()> {
        let mut buffer = vec![0; BUFFER_BYTES];
        match self.source.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            length => buffer.truncate(length?),
        }
        if buffer.is_empty() {
            let last = self.splitter.finish()?;
            part.end = Some(Ok(()));
            return self.add(&last, part);
        }
        let mut rest = buffer.as_slice();
        while let Some(record) = self.splitter.next_record(&mut rest)? {
            self.add(&record, part)?;
        }
        Ok(())
    }

    fn add(&mut self, record: &[u8], part: &mut ImportInputBatch) -> anyhow::Result<()> {
        for event in self.decoder.decode(record, &mut part.notes)? {
            if event.is_internal || event.printed.subject.starts_with('$') {
                part.reserved += 1;
                self.schedules
                    .add(&event.printed.subject, UnixMicros(0), &event.printed.data);
            } else if event.printed.is_tombstone() {
                part.tombstones += 1;
            } else {
                part.operations
                    .push(self.sequencer.add(self.splitter.line(), event)?);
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
        let mut reader = ImportInputReader::new(source, None);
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
            "[@,@]",
            "\u{feff}[\n @\n]\n[]\n{\n \"data\": \"a\"\n}",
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
            (br#"{"data":"a","subject":5}"#, "`subject`"),
            (br#"{"data":"a","headers":{"n":5}}"#, "`headers`"),
            (br#"{"data":"a","data":"b"}"#, "`data` is given more"),
            (br#"{"data_base64":"?"}"#, "`data_base64`"),
            (b"{\"data\":\"a\"\n{\"data\":\"b\"}", "expected `,`"),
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
    fn record_may_arrive_in_pieces() {
        let text = br#"[{"data":{"a":"}\"\\"}},{"data":"{"}]"#;
        let (ids, _) = read(&text[..]);
        assert_eq!(ids.len(), 2);
        for cut in 1..text.len() {
            let (first, second) = text.split_at(cut);
            assert_eq!(read(first.chain(second)), (ids.clone(), Ok(())));
            assert!(read(first).1.is_err(), "{cut}");
        }
    }

    #[test]
    fn all_members_of_gzip_are_read_and_a_cut_is_noticed() {
        let line = b"{\"data\":\"a\"}\n";
        let mut member = Vec::new();
        let mut encoder = flate2::read::GzEncoder::new(&line[..], flate2::Compression::fast());
        encoder.read_to_end(&mut member).unwrap();
        assert_eq!(read(&member.repeat(2)[..]), read(&line.repeat(2)[..]));
        member.pop();
        assert!(matches!(read(&member[..]).1, Err(Error::Failed(_))));
    }

    #[test]
    fn stream_that_runs_backwards_gives_no_operation() {
        let event =
            |number: u8| format!(r#"{{"streamId":"s","eventType":"t","eventNumber":{number},"data":"a"}}"#);
        let (ids, end) = read([1, 0].map(event).concat().as_bytes());
        assert_eq!(ids.len(), 0);
        assert!(matches!(end, Err(Error::Failed(message)) if message.contains("`eventNumber`")));
    }

    #[test]
    fn schedules_are_skipped_and_the_pending_ones_counted() {
        let text = br#"{"subject":"$schedule/a#n","data":"{\"at_micros\":1}\nx"}
            {"subject":"$schedule/a#n","data":"{\"after_micros\":1}\nx"}
            {"subject":"$schedule/b#n","data":"{\"at_micros\":1}\nx"}
            {"subject":"$schedule/b#n","data":"{\"cancel\":true}"}
            "#;
        let part = ImportInputReader::new(&text[..], None).read_part();
        assert_eq!(
            (part.operations.len(), part.reserved, part.pending_schedules.count),
            (0, 4, 1)
        );
    }

    #[test]
    fn endless_line_is_refused() {
        let (_, end) = read(std::io::repeat(b' '));
        assert!(end.unwrap_err().to_string().contains("longer than"));
    }
}
