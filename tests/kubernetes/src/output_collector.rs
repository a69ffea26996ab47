//! Collects the output of running processes line by line.

use std::io::{BufRead as _, BufReader, Read};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

/// The parsed lines so far, of one process or of several. Clones share them.
#[derive(Debug)]
pub struct ProcessOutputCollector<T>(Arc<Mutex<Vec<T>>>);

impl<T> Clone for ProcessOutputCollector<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for ProcessOutputCollector<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Send + 'static> ProcessOutputCollector<T> {
    /// Reads all lines in a thread, and keeps those that `parse` accepts.
    pub fn collect_from(
        &self,
        from: Option<impl Read + Send + 'static>,
        parse: impl Fn(&str) -> Option<T> + Send + 'static,
    ) {
        let into = self.clone();
        thread::spawn(move || {
            for line in from.into_iter().flat_map(|from| BufReader::new(from).lines()) {
                let Ok(line) = line else { break };
                if let Some(parsed) = parse(&line) {
                    into.so_far().push(parsed);
                }
            }
        });
    }

    /// Returns all parsed lines so far.
    pub fn so_far(&self) -> MutexGuard<'_, Vec<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
