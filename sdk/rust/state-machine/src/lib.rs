//! Run a state machine of your own on the Raft Log Replicator.
//!
//! Clients submit operations, and the cluster commits them in one order. Next to each node, a `raft-replicator`
//! sends all committed operations to your application, in that order, and returns its results to the clients.
//!
//! For a state in memory, implement [`State`]. For a state on disk, implement [`StateMachine`].
//!
//! # A state in memory
//!
//! [`InMemory`] keeps the position, the [`Timers`] and the snapshots. This application counts the operations of each
//! subject, and forgets a subject after a minute without any:
//!
//! ```no_run
//! use std::{collections::BTreeMap, process::ExitCode, time::Duration};
//!
//! use state_machine::{AppliedOperation, InMemory, QueryError, State, Timers};
//!
//! #[derive(Default, serde::Serialize, serde::Deserialize)]
//! struct Counts(BTreeMap<String, u64>);
//!
//! impl State for Counts {
//!     fn apply(&mut self, operation: &AppliedOperation, timers: &mut Timers) -> Vec<u8> {
//!         timers.set(&operation.subject, Duration::from_secs(60));
//!         let count = self.0.entry(operation.subject.clone()).or_default();
//!         *count += 1;
//!         count.to_string().into()
//!     }
//!
//!     fn fire(&mut self, subject: &str, _: &mut Timers) {
//!         self.0.remove(subject);
//!     }
//!
//!     fn query(&self, _: &[u8]) -> Result<Vec<u8>, QueryError> {
//!         Ok(self.0.len().to_string().into())
//!     }
//! }
//!
//! fn main() -> ExitCode {
//!     state_machine::run(InMemory::<Counts>::default())
//! }
//! ```
//!
//! `raftctl demo --state-machine -- COMMAND` runs it in a cluster. With [`Timers::emit`], it can tell consumers what has happened.
//!
//! # The whole interface
//!
//! With [`StateMachine`], your application keeps position and snapshots itself. This one adds up the numbers that clients submit:
//!
//! ```no_run
//! use std::io::{Read, Write as _};
//!
//! use state_machine::{Batch, Failed, Position, QueryError, Snapshot, StateMachine, serve};
//!
//! #[derive(Default)]
//! struct Sum {
//!     position: Position,
//!     sum: u64,
//! }
//!
//! impl StateMachine for Sum {
//!     fn position(&mut self) -> Result<Position, Failed> {
//!         Ok(self.position)
//!     }
//!
//!     fn apply(&mut self, batch: &Batch) -> Result<Vec<Vec<u8>>, Failed> {
//!         let mut results = Vec::new();
//!         for operation in batch {
//!             let number = str::from_utf8(&operation.data).ok().and_then(|text| text.parse::<u64>().ok());
//!             results.push(match number {
//!                 Some(number) => {
//!                     self.sum = self.sum.wrapping_add(number);
//!                     self.sum.to_string().into_bytes()
//!                 }
//!                 // Every replica rejects the operation in the same way, so this is a result and no error.
//!                 None => b"not a number".to_vec(),
//!             });
//!         }
//!         self.position = batch.position();
//!         Ok(results)
//!     }
//!
//!     fn query(&mut self, _query: &[u8]) -> Result<Vec<u8>, QueryError> {
//!         Ok(self.sum.to_string().into_bytes())
//!     }
//!
//!     fn snapshot(&mut self) -> Result<Snapshot, Failed> {
//!         let copy = self.sum;
//!         Ok(Box::new(move |out| Ok(out.write_all(&copy.to_le_bytes())?)))
//!     }
//!
//!     fn restore(&mut self, position: Position, snapshot: &mut dyn Read) -> Result<(), Failed> {
//!         let mut bytes = Vec::new();
//!         snapshot.read_to_end(&mut bytes)?;
//!         *self = Self { position, sum: u64::from_le_bytes(bytes.as_slice().try_into()?) };
//!         Ok(())
//!     }
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let listen = "127.0.0.1:7001".parse()?;
//!     Ok(serve(&listen, Sum::default())?)
//! }
//! ```
//!
//! With the application running, start a cluster of one node, and submit numbers:
//!
//! ```sh
//! raft-replicator --id 1 --executor state-machine --state-machine http://127.0.0.1:7001 &
//! raft-node --id 1 --peer 1=127.0.0.1:5001 &
//! raftctl --endpoints 127.0.0.1:5001 health --wait
//! raftctl submit --wait-for executed 20 22    # results: 20 and 42
//! raftctl query sum                           # 42
//! ```
//!
//! # State in memory and on disk
//!
//! Both examples keep their state in memory. After a restart the position is 0, and the replicator rebuilds the
//! state from its log or from a snapshot.
//!
//! To keep the state on disk, store [`Batch::position`] in the same transaction as the effects of the batch, and
//! return the stored position from [`StateMachine::position`]. Then each operation takes effect exactly once, even
//! if processes or hosts crash at any moment. `examples/key-value` does this with a `redb` file.
//!
//! # Threads
//!
//! All methods of a state machine are called on one thread, one after the other. They may block, for example on
//! a database, and need neither locks nor an async runtime. While a batch is applied, other threads receive
//! operations, which become the next batch: under load, many operations share one transaction. Only the function
//! that [`StateMachine::snapshot`] returns runs on another thread, as writing a snapshot may take long.
//!
//! # Tests
//!
//! [`Batch::following`] and [`Batch::of`] make batches, so a state machine can be tested without a replicator.
//!
//! For other languages, see `docs/reference/state-machines.md` in the repository, which describes the protocol.

mod applied;
mod apply;
mod dropped;
mod failure;
mod in_memory;
mod listen;
mod machine;
mod operation;
mod outputs;
mod restore;
mod serve;
mod service;
mod snapshot;
mod timers;
mod worker;

pub use applied::AppliedOperation;
pub use bytes::Bytes;
pub use failure::{Failed, QueryError};
pub use in_memory::{InMemory, State};
pub use listen::Listen;
pub use machine::{Snapshot, StateMachine};
pub use operation::{Batch, Operation, Position};
pub use outputs::{EmitError, Output};
pub use serve::{ServeError, run, serve, serve_until};
pub use timers::Timers;
