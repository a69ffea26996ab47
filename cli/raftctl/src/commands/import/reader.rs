//! Reads and checks the input on a thread of its own, while earlier operations are being committed.

use std::{io::Read, sync::Arc};

use anyhow::ensure;
use raftlog_archive::schedule_count::{PendingScheduleCount, PendingScheduleCounter};
use raftlog_client::Error;
use raftlog_proto::schedule::SCHEDULE_PREFIX;
use raftlog_time::UnixMicros;
use tokio::sync::mpsc;

use super::{
    ImportArgs,
    duplicates::ImportInputDuplicateChecker,
    events::ImportEventReader,
    formats::{
        DeletedEvents, ImportInputNotes, ImportRefusal, ImportSourceEvent, ImportStreamOrderChecker,
        KurrentStreamDeletion,
    },
    operation::{ImportOperation, ImportSequencer},
    source::{self, ImportSource},
    tags,
};

/// This many parts are read ahead, which fills the next submission.
const PARTS_MAX: usize = 16;

/// The content of the records that have arrived together: one record, and at most one buffer more.
#[derive(Debug, Default)]
pub(super) struct ImportInputBatch {
    pub(super) operations: Vec<ImportOperation>,
    /// How far a file was read.
    pub(super) offset: u64,
    /// The number of skipped operations whose subject begins with `$`, and of other stores' system events.
    pub(super) reserved: u64,
    pub(super) tombstones: u64,
    /// The number of skipped events that their store has deleted.
    pub(super) deleted: u64,
    /// The number of skipped CloudEvents that the input has had before.
    pub(super) repeats: u64,
    /// The schedules that are pending after the input so far.
    pub(super) pending_schedules: PendingScheduleCount,
    pub(super) notes: ImportInputNotes,
    /// The last part says why the input ends.
    pub(super) end: Option<Result<(), Error>>,
}

pub(super) fn start(
    source: ImportSource,
    arguments: &ImportArgs,
    deleted: Arc<DeletedEvents>,
) -> Result<mpsc::Receiver<ImportInputBatch>, Error> {
    let (sender, receiver) = mpsc::channel(PARTS_MAX);
    let arguments = arguments.clone();
    source::spawn(move || {
        let mut reader = ImportInputReader::new(source.clone(), &arguments, &deleted);
        loop {
            let mut part = reader.read_part();
            part.offset = source.offset();
            let is_last = part.end.is_some();
            if sender.blocking_send(part).is_err() || is_last {
                return;
            }
        }
    })?;
    Ok(receiver)
}

struct ImportInputReader<'a> {
    events: ImportEventReader<'a>,
    selector: ImportOperationSelector<'a>,
}

/// Makes operations of the events that the log is to get, and counts the others.
struct ImportOperationSelector<'a> {
    arguments: &'a ImportArgs,
    deleted: &'a DeletedEvents,
    order: ImportStreamOrderChecker,
    duplicates: ImportInputDuplicateChecker,
    sequencer: ImportSequencer,
    skipped_schedules: PendingScheduleCounter,
}

impl<'a> ImportInputReader<'a> {
    fn new(source: impl Read + 'a, arguments: &'a ImportArgs, deleted: &'a DeletedEvents) -> Self {
        Self {
            events: ImportEventReader::new(source, arguments),
            selector: ImportOperationSelector {
                arguments,
                deleted,
                order: ImportStreamOrderChecker::new(arguments),
                duplicates: ImportInputDuplicateChecker::new(arguments),
                sequencer: ImportSequencer::default(),
                skipped_schedules: PendingScheduleCounter::due_through(UnixMicros(u64::MAX)),
            },
        }
    }

    fn read_part(&mut self) -> ImportInputBatch {
        let mut part = ImportInputBatch::default();
        let mut notes = ImportInputNotes::default();
        let end = self.events.read(&mut notes, |line, event| {
            self.selector.add(line, event, &mut part)
        });
        if matches!(end, Some(Err(Error::Failed(_)))) {
            part.operations.clear();
        }
        ImportInputBatch {
            pending_schedules: self.selector.skipped_schedules.count(),
            notes,
            end,
            ..part
        }
    }
}

impl ImportOperationSelector<'_> {
    fn add(
        &mut self,
        line: u64,
        mut event: ImportSourceEvent,
        part: &mut ImportInputBatch,
    ) -> anyhow::Result<()> {
        if self.arguments.follow {
            self.check_live(&event)?;
        }
        let is_deleted = self.deleted.apply(&mut event)?;
        let is_deleted_original = is_deleted && !event.is_internal;
        if !is_deleted {
            self.order.check(&mut event)?;
        }
        let printed = &event.printed;
        if is_deleted_original {
            part.deleted += 1;
        } else if event.is_internal || printed.subject.starts_with('$') {
            part.reserved += 1;
            if self.arguments.skip_schedules {
                self.skipped_schedules
                    .add(&printed.subject, UnixMicros(0), &printed.data);
            }
        } else if printed.is_tombstone() {
            part.tombstones += 1;
        } else {
            event.printed.tags =
                tags::with_headers(&printed.tags, &printed.headers, &self.arguments.tag_from)?;
            let operation = self.sequencer.add(line, event)?;
            self.duplicates.check_index(&operation)?;
            if self.duplicates.is_repeat(&operation)? {
                part.repeats += 1;
            } else {
                self.duplicates.check_time(&operation)?;
                part.operations.push(operation);
            }
        }
        Ok(())
    }

    /// Refuses what can only be imported with knowledge of the whole input.
    fn check_live(&self, event: &ImportSourceEvent) -> anyhow::Result<()> {
        ensure!(
            self.arguments.skip_schedules || !event.printed.subject.starts_with(SCHEDULE_PREFIX),
            ImportRefusal(
                "--follow cannot copy schedules: import without it, or give --skip-schedules to copy only the events that they fire"
                    .to_owned()
            )
        );
        ensure!(
            !event.deletion.as_ref().is_some_and(KurrentStreamDeletion::may_delete),
            ImportRefusal(
                "this deletes events, which --follow may have appended already: erase those, and import without --follow".to_owned()
            )
        );
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::{super::survey, *};

    /// The operations of an input, read twice as an import does.
    pub(in super::super) fn operations(
        input: &str,
        arguments: &ImportArgs,
    ) -> Result<Vec<ImportOperation>, Error> {
        let survey = survey::read(input.as_bytes(), arguments)?;
        let mut reader = ImportInputReader::new(input.as_bytes(), arguments, &survey.deleted);
        let mut operations = Vec::new();
        loop {
            let part = reader.read_part();
            operations.extend(part.operations);
            if let Some(end) = part.end {
                return end.map(|()| operations);
            }
        }
    }

    #[test]
    fn overlapping_exports_in_one_input_are_refused() {
        let export = |indexes: &[u8], year: u16| -> String {
            let line = |index| {
                format!(r#"{{"index":{index},"subject":"s","data":"a","time":"{year}-01-01T00:00:00Z"}}"#)
            };
            indexes.iter().map(line).collect()
        };
        let count = |input: String| operations(&input, &ImportArgs::default()).map(|all| all.len());
        assert!(count(export(&[1, 2, 3, 2], 2020)).is_err());
        assert!(count(export(&[1, 2, 2], 2020)).is_err());
        assert_eq!(count(export(&[1, 2], 2020) + &export(&[1], 2021)), Ok(3));
    }

    #[test]
    fn follow_refuses_what_needs_the_whole_input() {
        let arguments = ImportArgs {
            follow: true,
            ..ImportArgs::default()
        };
        for line in [
            r#"{"subject":"$schedule/a#n","data":"{\"cancel\":true}","time":"2020-01-01T00:00:00Z"}"#,
            r#"{"streamId":"s","eventType":"$streamDeleted"}"#,
        ] {
            let error = operations(line, &arguments).unwrap_err();
            assert!(error.to_string().contains("--follow"), "{error}");
        }
    }

    /// The IDs of all operations, and the end of the input.
    fn read(source: impl Read) -> (Vec<u128>, Result<(), Error>) {
        let (arguments, deleted) = (ImportArgs::default(), DeletedEvents::default());
        let mut reader = ImportInputReader::new(source, &arguments, &deleted);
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
            "@\0@\0",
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
    fn skipped_schedules_that_are_pending_are_counted() {
        let text = br#"{"subject":"$schedule/a#n","data":"{\"at_micros\":1}\nx"}
            {"subject":"$schedule/a#n","data":"{\"after_micros\":1}\nx"}
            {"subject":"$schedule/b#n","data":"{\"at_micros\":1}\nx"}
            {"subject":"$schedule/b#n","data":"{\"cancel\":true}"}
            "#;
        let arguments = ImportArgs {
            skip_schedules: true,
            ..ImportArgs::default()
        };
        let part = ImportInputReader::new(&text[..], &arguments, &DeletedEvents::default()).read_part();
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
