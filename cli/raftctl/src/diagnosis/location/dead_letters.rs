//! Looks for an operation in the dead letters of a replicator on this host.

use std::{
    fs::File,
    io::{self, BufReader},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::terminal::failure::CliError;

/// The files of a replicator's data directory, the newest dead letters first.
const FILES: [&str; 2] = ["dead-letters.jsonl", "dead-letters.old.jsonl"];

/// The record of an operation that a replicator has skipped, without its content.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub(crate) struct DeadLetterSummary {
    pub(crate) index: u64,
    pub(crate) attempts: u64,
    pub(crate) error: String,
}

/// Returns the dead letter of an operation, if there is one.
pub(crate) fn find(directory: &Path, index: u64) -> Result<Option<DeadLetterSummary>, CliError> {
    let mut has_file = false;
    for name in FILES {
        let path = directory.join(name);
        let file = match File::open(&path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => {
                return Err(CliError::failed(format!(
                    "cannot read {}: {error}",
                    path.display()
                )));
            }
        };
        has_file = true;
        // The content of operations is skipped while it is read, so a long file takes no memory.
        for letter in
            serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter::<DeadLetterSummary>()
        {
            match letter {
                Ok(letter) if letter.index == index => return Ok(Some(letter)),
                Ok(_) => {}
                // The replicator is writing the last line.
                Err(error) if error.is_eof() => break,
                Err(error) => {
                    return Err(CliError::failed(format!(
                        "cannot read {}: {error}; remove the corrupt line",
                        path.display()
                    )));
                }
            }
        }
    }
    if has_file {
        return Ok(None);
    }
    Err(CliError::failed(format!(
        "{} has no dead letters: give the --data-dir of a replicator with --on-failure skip, on its host",
        directory.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letter_is_found_in_both_files_and_before_an_unfinished_line() {
        let directory = tempfile::tempdir().unwrap();
        let line = |index: u64| {
            format!(
                "{{\"index\":{index},\"term\":1,\"attempts\":3,\"error\":\"no {index}\",\"operation\":\"eA==\"}}\n"
            )
        };
        assert!(find(directory.path(), 1).is_err(), "no files");
        std::fs::write(directory.path().join(FILES[1]), line(2) + &line(3)).unwrap();
        std::fs::write(directory.path().join(FILES[0]), line(7) + "{\"index\":9,\"te").unwrap();
        for (index, found) in [(2, true), (3, true), (7, true), (5, false), (9, false)] {
            let letter = find(directory.path(), index).unwrap();
            assert_eq!(
                letter.map(|letter| letter.error),
                found.then(|| format!("no {index}"))
            );
        }
        std::fs::write(directory.path().join(FILES[0]), "no letter").unwrap();
        assert!(find(directory.path(), 2).is_err(), "a corrupt file");
    }
}
