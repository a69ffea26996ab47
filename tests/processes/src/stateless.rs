//! A state machine for measurements of the executor itself.

use std::io::Read;

use state_machine::{Batch, Failed, Position, QueryError, Snapshot, StateMachine};

/// Keeps only its position, and returns `done` for every operation.
#[derive(Default)]
pub struct PositionOnlyStateMachine(Position);

impl StateMachine for PositionOnlyStateMachine {
    fn position(&mut self) -> Result<Position, Failed> {
        Ok(self.0)
    }

    fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
        self.0 = batch.position();
        Ok(batch.iter().map(|_| b"done".to_vec()).collect())
    }

    fn query(&mut self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
        Ok(Vec::new())
    }

    fn snapshot(&mut self) -> Result<Snapshot, Failed> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, position: Position, _: &mut dyn Read) -> Result<(), Failed> {
        self.0 = position;
        Ok(())
    }
}
