//! The first read of the input, which needs no cluster. It finds what later lines say about earlier ones: that events were deleted, and that
//! schedules were replaced or have ended.

use std::{fs::File, io::Read, sync::Arc};

use raftlog_client::Error;
use tokio::sync::oneshot;

use super::{
    ImportArgs,
    events::ImportEventReader,
    formats::{DeletedEventCollector, DeletedEvents, ImportInputNotes},
    operation::now_micros,
    schedules::{ImportScheduleCollector, ImportScheduleList},
    source::{self, ImportSource},
    tags::ImportTagSurvey,
};

pub(super) struct ImportSurvey {
    pub(super) deleted: Arc<DeletedEvents>,
    pub(super) schedules: ImportScheduleList,
    pub(super) tags: ImportTagSurvey,
}

pub(super) async fn run(file: File, arguments: &ImportArgs) -> Result<(ImportSource, ImportSurvey), Error> {
    let (sender, receiver) = oneshot::channel();
    let arguments = arguments.clone();
    source::spawn(move || {
        // Nobody waits after a signal.
        let _ = sender.send(ImportSource::record(file, |input| read(input, &arguments)));
    })?;
    receiver.await.expect("the thread sends its result")
}

pub(super) fn read(input: impl Read, arguments: &ImportArgs) -> Result<ImportSurvey, Error> {
    let mut events = ImportEventReader::new(input, arguments);
    let mut deleted = DeletedEventCollector::default();
    let mut schedules = ImportScheduleCollector::new();
    let mut tags = ImportTagSurvey::new(&arguments.tag_from);
    loop {
        let end = events.read(&mut ImportInputNotes::default(), |line, event| {
            deleted.add(&event)?;
            tags.add(&event.printed);
            if arguments.skip_schedules {
                return Ok(());
            }
            schedules.add(line, &event.printed, &arguments.tag_from)
        });
        if let Some(end) = end {
            end?;
            return Ok(ImportSurvey {
                deleted: Arc::new(deleted.finish(now_micros())),
                schedules: schedules.finish()?,
                tags,
            });
        }
    }
}
