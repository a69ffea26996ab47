//! The data of an `$expire` operation, which are JSON.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{EXPIRE_SUBJECT, ExpiryCutoffs, ExpiryRule, ExpiryRules};
use crate::attributes::EncodedSubjectAndHeaders;
use crate::attributes::SCHEDULE_PREFIX;
use crate::ids::OperationIndex;

/// A record names this many consumers with unfinished operations at most, and sums up the others for each prefix.
const NAMED_CONSUMERS_MAX: usize = 32;

/// The whole state of expiry. The latest record replaces all earlier records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExpiryRecord {
    /// The rules of the leader.
    pub rules: Vec<AnnouncedRule>,
    /// A cutoff for every prefix that ever had one.
    pub cutoffs: ExpiryCutoffs,
    /// What second ages take with this record alone. Every member warns of it, so that no failover loses the warning.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished: Vec<UnfinishedExpiry>,
}

/// Operations that the second age of a rule takes before a consumer has finished them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedExpiry {
    /// The prefix whose cutoff has passed them.
    pub prefix: String,
    /// The consumer; `None` for all that the record has no room for.
    pub consumer: Option<String>,
    /// Their number.
    pub operations: u64,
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
    /// The same for the operations of the prefix's schedules, if any have expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expired_schedule_operations: Option<u64>,
    /// How many of the expired operations a consumer had not finished, if any, counted once for each such consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished_operations: Option<u64>,
    /// The same for the operations of the prefix's schedules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished_schedule_operations: Option<u64>,
}

impl From<ExpiryRule> for AnnouncedRule {
    fn from(rule: ExpiryRule) -> Self {
        Self {
            rule,
            announced_micros: None,
            expired_operations: 0,
            expired_schedule_operations: None,
            unfinished_operations: None,
            unfinished_schedule_operations: None,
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

    /// Fills in the time of the operation that has this record, for the rules that it announces.
    #[must_use]
    pub fn appended_at(mut self, time_micros: u64) -> Self {
        for announced in &mut self.rules {
            announced.announced_micros.get_or_insert(time_micros);
        }
        self
    }

    /// The next record of a leader with these rules. It announces those that are new or shorter, and keeps all cutoffs.
    #[must_use]
    pub fn with_rules(&self, rules: &ExpiryRules) -> Self {
        let announce = |rule: &ExpiryRule| match self.rule(rule.prefix()) {
            Some(earlier) => AnnouncedRule {
                rule: rule.clone(),
                announced_micros: earlier
                    .announced_micros
                    .filter(|_| rule.keeps_as_long_as(&earlier.rule)),
                ..*earlier
            },
            None => rule.clone().into(),
        };
        Self {
            rules: rules.iter().map(announce).collect(),
            cutoffs: self.cutoffs.clone(),
            unfinished: Vec::new(),
        }
    }

    /// Raises the cutoff of a prefix past this many further operations.
    pub fn expire(&mut self, prefix: &str, cutoff: OperationIndex, operations: u64) {
        self.cutoffs.raise(prefix, cutoff);
        let owners = prefix.as_bytes().strip_prefix(SCHEDULE_PREFIX);
        for announced in &mut self.rules {
            if announced.rule.prefix() == prefix {
                announced.expired_operations = announced.expired_operations.saturating_add(operations);
            } else if owners == Some(announced.rule.prefix().as_bytes()) {
                let earlier = announced.expired_schedule_operations.unwrap_or(0);
                announced.expired_schedule_operations = Some(earlier.saturating_add(operations));
            }
        }
    }

    /// Notes that a consumer has not finished this many of the operations that [expire](Self::expire) with this record.
    pub fn note_unfinished(&mut self, prefix: &str, consumer: &str, operations: u64) {
        let owners = prefix.as_bytes().strip_prefix(SCHEDULE_PREFIX);
        for announced in &mut self.rules {
            let total = if announced.rule.prefix() == prefix {
                &mut announced.unfinished_operations
            } else if owners == Some(announced.rule.prefix().as_bytes()) {
                &mut announced.unfinished_schedule_operations
            } else {
                continue;
            };
            *total = Some(total.unwrap_or(0).saturating_add(operations));
        }
        let consumer = (self.unfinished.len() < NAMED_CONSUMERS_MAX).then(|| consumer.to_owned());
        let mut noted = self.unfinished.iter_mut();
        match noted.find(|it| it.prefix == prefix && it.consumer == consumer) {
            Some(sum) => sum.operations = sum.operations.saturating_add(operations),
            None => self.unfinished.push(UnfinishedExpiry {
                prefix: prefix.to_owned(),
                consumer,
                operations,
            }),
        }
    }

    /// The rule of exactly this prefix.
    pub fn rule(&self, prefix: &str) -> Option<&AnnouncedRule> {
        self.rules
            .iter()
            .find(|announced| announced.rule.prefix() == prefix)
    }
}

/// The envelope and the data of the `$expire` operation with this record.
pub fn expire_operation(record: &ExpiryRecord) -> (EncodedSubjectAndHeaders, Bytes) {
    let envelope = EncodedSubjectAndHeaders::new(EXPIRE_SUBJECT, [("content-type", "application/json")]);
    (envelope.expect("the texts are valid"), record.encode().into())
}
