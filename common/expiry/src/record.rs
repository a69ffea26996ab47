//! The data of an `$expire` operation, which are JSON.

use raftlog_raft::ids::OperationIndex;
use serde::{Deserialize, Serialize};

use crate::{ExpiryCutoffs, ExpiryRule};

/// The subject of the operations that announce rules and move cutoffs. Only a leader appends them.
pub const EXPIRE_SUBJECT: &str = "$expire";

/// The whole state of expiry. The latest record replaces all earlier records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExpiryRecord {
    /// The rules of the leader.
    pub rules: Vec<AnnouncedRule>,
    /// A cutoff for every prefix that ever had one.
    pub cutoffs: ExpiryCutoffs,
}

/// A rule in the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedRule {
    /// The rule, which is stored as the text of its flag.
    pub rule: ExpiryRule,
    /// The time of the operation that announced the rule; `None` in that operation itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced_micros: Option<u64>,
    /// The number of operations that have expired since the prefix got a rule.
    #[serde(default)]
    pub expired_operations: u64,
}

impl From<ExpiryRule> for AnnouncedRule {
    fn from(rule: ExpiryRule) -> Self {
        Self {
            rule,
            announced_micros: None,
            expired_operations: 0,
        }
    }
}

impl ExpiryRecord {
    /// Reads the data of the `$expire` operation at this index. It is `None` for the tombstone that a restore leaves of an ignored record.
    pub fn decode(index: OperationIndex, data: &[u8]) -> Option<Self> {
        let record: Self = serde_json::from_slice(data).ok()?;
        (record.cutoffs.highest() < index).then_some(record)
    }

    /// The data of its operation.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only texts and numbers")
    }

    /// The rule of exactly this prefix.
    pub fn rule(&self, prefix: &str) -> Option<&AnnouncedRule> {
        self.rules
            .iter()
            .find(|announced| announced.rule.prefix() == prefix)
    }
}
