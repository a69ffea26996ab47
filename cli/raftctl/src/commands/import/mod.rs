//! `import`: appends the operations in lines of JSON, in order, and each once however often the command runs.
//!
//! The log is the only record of progress. A run passes over the operations at the beginning of its input whose copies it finds in the log,
//! and appends the rest, one submission at a time. The submission of a killed run may still arrive after that search. So a submission is
//! named after the input up to its first operation: the cluster accepts each name once, and a run that comes second searches again.

mod evidence;
mod input;
mod operation;
mod progress;
mod reader;
mod search;
mod submission;

use std::{cell::RefCell, path::PathBuf, time::Duration};

use clap::Args;
use raftlog_client::{Client, Error};
use raftlog_process::signals::Signals;

use crate::{common::Common, failure::Failure, flags::duration};
use input::Input;
use progress::Progress;
use search::Search;

#[derive(Clone, Debug, Args)]
pub(crate) struct ImportArgs {
    /// File with the output of `watch -o json`, `archive read -o json` or a read over HTTP; `-` is standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Time limit for retries without progress
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

pub(crate) async fn run(common: &Common, arguments: &ImportArgs) -> Result<(), Failure> {
    let file = reader::open(&arguments.file)?;
    let client = common.client_within(arguments.timeout)?;
    let mut signals = Signals::listen()
        .map_err(|error| Failure::failed(format!("cannot listen for signals: {error}; see ulimit -n")))?;
    let progress = RefCell::new(Progress::new(&file));
    let mut import = Import {
        input: Input::new(reader::start(file)?, &progress),
        search: Search::new(client.log()),
        client,
        progress: &progress,
    };
    let ended = tokio::select! {
        ended = Box::pin(import.run()) => ended.map_err(|error| progress.borrow().failure(error)),
        signal = signals.next() => Err(progress.borrow().interruption(signal)),
        never = progress::show(&progress) => match never {},
    };
    progress.borrow().clear();
    progress.borrow_mut().report_unproven(import.search.unproven());
    ended?;
    progress.borrow_mut().print_summary(common.output)
}

struct Import<'a> {
    input: Input<'a>,
    search: Search,
    client: Client,
    progress: &'a RefCell<Progress>,
}

impl Import<'_> {
    async fn run(&mut self) -> Result<(), Error> {
        self.pass_imported().await?;
        while self.input.next().await?.is_some() {
            let operations = self.input.submission();
            let count = operations.len();
            let first_index = Box::pin(submission::append(&self.client, operations)).await?;
            // An index that the search has passed is that of an earlier run.
            if let Some(first_index) = first_index.filter(|index| *index >= self.search.next_index()) {
                self.progress.borrow_mut().appended(operations, first_index);
                self.search.continue_at(first_index.saturating_add(count as u64));
                self.input.consume(count);
            } else if self.pass_imported().await? == 0 {
                self.pass_erased().await?;
                self.pass_imported().await?;
            }
        }
        Ok(())
    }

    /// Passes over the next operations for as long as the log has their copies. Returns their number.
    async fn pass_imported(&mut self) -> Result<u64, Error> {
        let mut count = 0;
        while let Some(operation) = self.input.next().await? {
            if let Some(copy) = Box::pin(self.search.find(operation)).await? {
                self.progress.borrow_mut().found(operation, &copy);
                self.input.consume(1);
            } else if Box::pin(self.search.has_later_copy(self.input.submission())).await? {
                self.pass_erased().await?;
            } else {
                break;
            }
            count += 1;
        }
        Ok(count)
    }

    /// Passes over the next operation, which has no copy although an earlier run has come beyond it.
    async fn pass_erased(&mut self) -> Result<(), Error> {
        if let Some(operation) = self.input.next().await? {
            let stub = self.search.accept_stub(operation)?;
            self.progress.borrow_mut().found(operation, &stub);
            self.input.consume(1);
        }
        Ok(())
    }
}
