//! A model of the replicator's record of parked, dropped and skipped operations, and of its executed index.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftlog_executors::scheduler::{
    DeliveryProgressReport, ParkedOperationMetadata, SchedulerParkingChange, SchedulerTakeover,
};
use raftlog_model::ids::OperationIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct SimParkingState {
    pub(super) executed: OperationIndex,
    pub(super) parked: BTreeMap<OperationIndex, ParkedOperationMetadata>,
    /// Dropped or skipped.
    pub(super) settled: BTreeSet<OperationIndex>,
}

#[derive(Debug)]
enum SimParkingRecord {
    Change(Box<SchedulerParkingChange>),
    Executed(OperationIndex),
}

impl SimParkingState {
    fn apply(&mut self, record: &SimParkingRecord) {
        let change = match record {
            SimParkingRecord::Executed(executed) => return self.executed = *executed,
            SimParkingRecord::Change(change) => &**change,
        };
        match change {
            SchedulerParkingChange::Parked { operation, status } => {
                let entry = ParkedOperationMetadata {
                    index: operation.index,
                    subject: operation.subject().to_owned(),
                    weight: operation.weight(),
                    status: status.clone(),
                };
                self.parked.insert(operation.index, entry);
            }
            SchedulerParkingChange::Status { index, status } => {
                self.parked
                    .get_mut(index)
                    .expect("only a parked operation has a status")
                    .status = status.clone();
            }
            SchedulerParkingChange::Executed(index) => {
                self.parked
                    .remove(index)
                    .expect("only a parked operation is released");
            }
            SchedulerParkingChange::Dropped(index) | SchedulerParkingChange::Skipped(index) => {
                self.parked.remove(index);
                self.settled.insert(*index);
            }
        }
    }
}

/// A crash or a failover keeps any prefix of what was reported since the last sync.
#[derive(Debug, Default)]
pub(super) struct SimParkingStore {
    pub(super) current: SimParkingState,
    pub(super) durable: SimParkingState,
    unsynced: VecDeque<SimParkingRecord>,
}

impl SimParkingStore {
    pub(super) fn take(&mut self, report: DeliveryProgressReport) {
        let changes = report
            .changes
            .into_iter()
            .map(|change| SimParkingRecord::Change(Box::new(change)));
        for record in changes.chain(report.executed.map(SimParkingRecord::Executed)) {
            self.current.apply(&record);
            self.unsynced.push_back(record);
        }
    }

    pub(super) fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    pub(super) fn sync(&mut self, records: usize) {
        for record in self.unsynced.drain(..records) {
            self.durable.apply(&record);
        }
    }

    pub(super) fn crash(&mut self) -> SchedulerTakeover {
        self.unsynced.clear();
        self.current = self.durable.clone();
        SchedulerTakeover {
            parked: self.current.parked.values().cloned().collect(),
            settled: self
                .current
                .settled
                .range(self.current.executed + 1..)
                .copied()
                .collect(),
            may_park: true,
        }
    }
}
