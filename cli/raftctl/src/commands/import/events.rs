//! Turns the bytes of an input into events, and names the place of each error.

use std::io::{self, BufRead as _, BufReader, Read};

use flate2::bufread::MultiGzDecoder;
use raftlog_client::Error;

use super::{
    ImportArgs,
    formats::{ImportInputNotes, ImportRecordDecoder, ImportRefusal, ImportSourceEvent},
    splitter::JsonRecordSplitter,
};

const BUFFER_BYTES: usize = 128 << 10;
/// No JSON begins with this byte.
const GZIP_FIRST_BYTE: u8 = 0x1f;

pub(super) struct ImportEventReader<'a> {
    source: Box<dyn Read + 'a>,
    splitter: JsonRecordSplitter,
    decoder: ImportRecordDecoder,
}

impl<'a> ImportEventReader<'a> {
    pub(super) fn new(source: impl Read + 'a, arguments: &ImportArgs) -> Self {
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
            decoder: ImportRecordDecoder::new(arguments),
        }
    }

    /// Reads once, so that a slow pipe delays no event that has arrived, and gives each event to `add` with its line. Returns `None` until
    /// the input ends. [`Error::Invalid`] is a bad line. Any other error also casts doubt on the lines before it.
    pub(super) fn read(
        &mut self,
        notes: &mut ImportInputNotes,
        mut add: impl FnMut(u64, ImportSourceEvent) -> anyhow::Result<()>,
    ) -> Option<Result<(), Error>> {
        let error = match self.read_records(notes, &mut add) {
            Ok(false) => return None,
            Ok(true) => {
                return Some(
                    self.decoder
                        .finish()
                        .map_err(|error| Error::Failed(error.to_string())),
                );
            }
            Err(error) => error,
        };
        let place = self.splitter.place();
        Some(Err(if error.is::<io::Error>() {
            Error::Failed(format!(
                "{place}: the input cannot be read: {error}; give a complete file of JSON, or its gzip"
            ))
        } else if error.is::<ImportRefusal>() {
            Error::Failed(format!("{place}: {error:#}"))
        } else {
            Error::Invalid(format!("{place}: {error:#}; correct the input"))
        }))
    }

    /// Returns whether the input has ended.
    fn read_records(
        &mut self,
        notes: &mut ImportInputNotes,
        add: &mut impl FnMut(u64, ImportSourceEvent) -> anyhow::Result<()>,
    ) -> anyhow::Result<bool> {
        let mut buffer = vec![0; BUFFER_BYTES];
        match self.source.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(false),
            length => buffer.truncate(length?),
        }
        let mut decode = |line: u64, record: &[u8]| {
            let mut events = self.decoder.decode(record, notes)?.into_iter();
            events.try_for_each(|event| add(line, event))
        };
        if buffer.is_empty() {
            let last = self.splitter.finish()?;
            return decode(self.splitter.line(), &last).map(|()| true);
        }
        let mut rest = buffer.as_slice();
        while let Some(record) = self.splitter.next_record(&mut rest)? {
            decode(self.splitter.line(), &record)?;
        }
        Ok(false)
    }
}
