//! Puts the flaws that a state machine reports of its own state into the status and the log.

use raftlog_proto::v1::ApplyPosition;
use tracing::warn;

use super::StateMachineExecutor;

/// The limits of the protocol for dropped fields.
const DROPPED_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

impl StateMachineExecutor {
    pub(super) fn report_flaws(&self, position: &ApplyPosition) {
        self.report_dropped(&position.dropped_fields);
        let differing = if position.results_may_differ {
            0
        } else {
            position.differing_output_index
        };
        self.report_differing_output(differing);
    }

    fn report_dropped(&self, fields: &[String]) {
        let names: Vec<String> = fields
            .iter()
            .take(DROPPED_MAX)
            .map(|field| shell_safe(field))
            .collect();
        let is_new = self
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.dropped_fields, names.clone()) != names);
        if is_new && !names.is_empty() {
            warn!(
                "Node {0}: the state machine at {1} has dropped stored values of {2} from its snapshot. The node postpones its snapshots \
                 while another member is sound; otherwise the next one loses these values: run a version that reads them, or \
                 accept the loss with STATE_MACHINE_ACCEPT_DROPPED={2} in its environment",
                self.node,
                self.url,
                names.join(",")
            );
        }
    }

    /// `index` is 0 if no output differs.
    pub(super) fn report_differing_output(&self, index: u64) {
        let is_new = self
            .status
            .send_if_modified(|status| std::mem::replace(&mut status.differing_output_index, index) != index);
        if is_new && index > 0 {
            warn!(
                index,
                "Node {}: the state machine at {} emits other outputs than the log has, first at operation {index}; added outputs are \
                 appended for old operations too when this node leads: run its previous version, and change outputs only for new operations",
                self.node,
                self.url
            );
        }
    }
}

/// Makes the name of a field safe for a shell, because it appears in commands that users copy.
fn shell_safe(field: &str) -> String {
    let mut name = field.replace(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it), "_");
    name.truncate(NAME_BYTES_MAX);
    name
}
