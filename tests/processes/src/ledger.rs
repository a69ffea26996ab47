//! Runs the Python ledger in `sdk/examples`, submits transfers to it, and checks its journal and
//! balances.

use crate::binaries;
use crate::history::{AckedOperation, IndeterminateOperation};
use crate::load::StateMachineCommandGenerator;
use bytes::Bytes;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

pub use crate::python::PythonInterpreter;

/// Number of accounts.
pub const ACCOUNTS: u64 = 6;
/// Initial balance of each account.
pub const OPENING_BALANCE: u64 = 1_000;
/// Highest amount of a transfer, which sometimes exceeds the balance.
const AMOUNT_MAX: u64 = 1_200;

/// A file of the ledger, such as `ledger.py`.
pub fn file(name: &str) -> PathBuf {
    binaries::workspace().join("sdk/examples/ledger").join(name)
}

/// The name of an account, 0 to [`ACCOUNTS`] - 1.
pub fn account(number: u64) -> String {
    format!("account-{number}")
}

/// Transfers random amounts between random accounts.
#[derive(Debug, Clone, Copy)]
pub struct LedgerTransferGenerator;

impl StateMachineCommandGenerator for LedgerTransferGenerator {
    fn next(&mut self, client: &str, sequence: u64, random: &mut ChaCha8Rng) -> Bytes {
        let from = random.random_range(0..ACCOUNTS);
        let to = (from + random.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let amount = random.random_range(1..=AMOUNT_MAX);
        let from = account(from);
        let to = account(to);
        format!("transfer {client}.{sequence} {from} {to} {amount}").into()
    }

    fn on_result(&mut self, _: &Bytes) {}
}

/// A transfer in the journal of a ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerJournalEntry {
    /// Operation index.
    pub operation: u64,
    /// `ID FROM TO AMOUNT`.
    pub transfer: String,
}

impl LedgerJournalEntry {
    /// Parses a line of the journal.
    pub fn parse(line: &str) -> Option<Self> {
        let (operation, transfer) = line.split_once(' ')?;
        Some(Self {
            operation: operation.parse().ok()?,
            transfer: transfer.to_owned(),
        })
    }
}

/// A violation of the ledger's guarantees.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LedgerViolation {
    /// A completed transfer is not at its index in the journal.
    Lost(Box<AckedOperation>),
    /// A rejected transfer is in the journal.
    AppliedAfterRejection(Box<AckedOperation>),
    /// A result is neither `done` nor a rejection.
    UnexpectedResult(Box<AckedOperation>),
    /// A transfer is in the journal twice.
    AppliedTwice(LedgerJournalEntry),
    /// A transfer in the journal was not submitted, or was acknowledged with another index.
    NotSubmitted(LedgerJournalEntry),
    /// A transfer exceeds the balance.
    Overdrawn(LedgerJournalEntry),
    /// The balance of an account does not follow from the journal.
    Balance {
        /// The account.
        account: String,
        /// The expected balance.
        expected: u64,
        /// The actual balance.
        found: u64,
    },
}

/// Checks a ledger after the last operation: each completed transfer is in the journal once, at its index; rejected transfers, and
/// transfers that were not submitted, are not in it; and the balances follow from the journal.
///
/// # Errors
/// The first violation.
pub fn check(
    acknowledged: &[AckedOperation],
    unanswered: &[IndeterminateOperation],
    journal: &[LedgerJournalEntry],
    balances: &BTreeMap<String, u64>,
) -> Result<(), LedgerViolation> {
    check_journal(acknowledged, unanswered, journal)?;
    let at: BTreeMap<u64, &LedgerJournalEntry> =
        journal.iter().map(|entry| (entry.operation, entry)).collect();
    for response in acknowledged {
        let is_there = at
            .get(&response.index)
            .is_some_and(|entry| submitted(&entry.transfer) == response.data);
        let result = response.result.as_deref().map(String::from_utf8_lossy);
        match result.as_deref() {
            Some("done") if !is_there => return Err(LedgerViolation::Lost(Box::new(response.clone()))),
            Some(rejected) if rejected.starts_with("refused: ") && is_there => {
                return Err(LedgerViolation::AppliedAfterRejection(Box::new(response.clone())));
            }
            Some(other) if other != "done" && !other.starts_with("refused: ") => {
                return Err(LedgerViolation::UnexpectedResult(Box::new(response.clone())));
            }
            // The result was lost with a killed replicator.
            _ => {}
        }
    }
    check_balances(journal, balances)
}

fn submitted(transfer: &str) -> String {
    format!("transfer {transfer}")
}

fn check_journal(
    acknowledged: &[AckedOperation],
    unanswered: &[IndeterminateOperation],
    journal: &[LedgerJournalEntry],
) -> Result<(), LedgerViolation> {
    let known = acknowledged
        .iter()
        .map(|response| (&response.data, Some(response.index)));
    let given_up = unanswered.iter().map(|operation| (&operation.data, None));
    let mut left: BTreeMap<&Bytes, Option<u64>> = known.chain(given_up).collect();
    let mut done: BTreeSet<Bytes> = BTreeSet::new();
    for entry in journal {
        let data = Bytes::from(submitted(&entry.transfer));
        if done.contains(&data) {
            return Err(LedgerViolation::AppliedTwice(entry.clone()));
        }
        let index = left
            .remove(&data)
            .ok_or(LedgerViolation::NotSubmitted(entry.clone()))?;
        if index.is_some_and(|index| index != entry.operation) {
            return Err(LedgerViolation::NotSubmitted(entry.clone()));
        }
        done.insert(data);
    }
    Ok(())
}

fn check_balances(
    journal: &[LedgerJournalEntry],
    balances: &BTreeMap<String, u64>,
) -> Result<(), LedgerViolation> {
    let mut expected: BTreeMap<String, u64> = (0..ACCOUNTS)
        .map(|number| (account(number), OPENING_BALANCE))
        .collect();
    for entry in journal {
        move_money(&mut expected, &entry.transfer).ok_or(LedgerViolation::Overdrawn(entry.clone()))?;
    }
    for (account, expected) in expected {
        let found = balances.get(&account).copied().unwrap_or_default();
        if found != expected {
            return Err(LedgerViolation::Balance {
                account,
                expected,
                found,
            });
        }
    }
    Ok(())
}

fn move_money(balances: &mut BTreeMap<String, u64>, transfer: &str) -> Option<()> {
    let mut words = transfer.split(' ').skip(1);
    let from = words.next()?;
    let to = words.next()?;
    let amount: u64 = words.next()?.parse().ok()?;
    let balance = balances.get_mut(from)?;
    *balance = balance.checked_sub(amount)?;
    *balances.get_mut(to)? += amount;
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acknowledged(id: &str, rest: &str, index: u64, result: Option<&'static str>) -> AckedOperation {
        AckedOperation {
            client: "c".into(),
            sequence: index,
            data: format!("transfer {id} {rest}").into(),
            index,
            submitted_micros: 0,
            acknowledged_micros: 1,
            result: result.map(|result| Bytes::from_static(result.as_bytes())),
        }
    }

    fn entry(operation: u64, transfer: &str) -> LedgerJournalEntry {
        LedgerJournalEntry {
            operation,
            transfer: transfer.into(),
        }
    }

    /// a and e are completed, b is rejected, the result of c is unknown, and d has no response.
    struct LedgerCheckFixture {
        acknowledged: Vec<AckedOperation>,
        indeterminate: Vec<IndeterminateOperation>,
        journal: Vec<LedgerJournalEntry>,
        balances: BTreeMap<String, u64>,
    }

    fn fixture() -> LedgerCheckFixture {
        let mut balances: BTreeMap<String, u64> = (0..ACCOUNTS)
            .map(|number| (account(number), OPENING_BALANCE))
            .collect();
        balances.insert(account(0), 995);
        balances.insert(account(1), 1005);
        LedgerCheckFixture {
            acknowledged: vec![
                acknowledged("a", "account-0 account-1 10", 7, Some("done")),
                acknowledged("b", "account-0 account-1 2000", 8, Some("refused: it has 990")),
                acknowledged("c", "account-1 account-0 2", 9, None),
                acknowledged("e", "account-1 account-0 3", 11, Some("done")),
            ],
            indeterminate: vec![IndeterminateOperation {
                data: "transfer d account-0 account-1 1".into(),
                submitted_micros: 0,
            }],
            journal: vec![
                entry(7, "a account-0 account-1 10"),
                entry(9, "c account-1 account-0 2"),
                entry(11, "e account-1 account-0 3"),
            ],
            balances,
        }
    }

    fn checked(change: impl FnOnce(&mut LedgerCheckFixture)) -> Result<(), LedgerViolation> {
        let mut outcome = fixture();
        change(&mut outcome);
        check(
            &outcome.acknowledged,
            &outcome.indeterminate,
            &outcome.journal,
            &outcome.balances,
        )
    }

    #[test]
    fn correct_ledgers_pass() {
        assert_eq!(checked(|_| {}), Ok(()));
        assert_eq!(
            checked(|outcome| {
                outcome.journal.insert(2, entry(10, "d account-0 account-1 1"));
                outcome.balances.insert(account(0), 994);
                outcome.balances.insert(account(1), 1006);
            }),
            Ok(())
        );
    }

    #[test]
    fn every_violation_is_found() {
        let lost = checked(|outcome| drop(outcome.journal.remove(0)));
        assert!(matches!(lost, Err(LedgerViolation::Lost(_))), "{lost:?}");
        let moved = checked(|outcome| outcome.journal[0].operation = 6);
        assert!(
            matches!(moved, Err(LedgerViolation::NotSubmitted(_))),
            "{moved:?}"
        );
        let other = checked(|outcome| outcome.journal[0].transfer = "a account-0 account-1 11".into());
        assert!(
            matches!(other, Err(LedgerViolation::NotSubmitted(_))),
            "{other:?}"
        );
        let rejected = checked(|outcome| {
            outcome.acknowledged[0].result = Some(Bytes::from_static(b"refused: it has 1"));
        });
        assert!(
            matches!(rejected, Err(LedgerViolation::AppliedAfterRejection(_))),
            "{rejected:?}"
        );
        let response = checked(|outcome| outcome.acknowledged[0].result = Some(Bytes::from_static(b"ok")));
        assert!(
            matches!(response, Err(LedgerViolation::UnexpectedResult(_))),
            "{response:?}"
        );
        let twice = entry(12, "a account-0 account-1 10");
        let found = checked(|outcome| outcome.journal.push(twice.clone()));
        assert_eq!(found, Err(LedgerViolation::AppliedTwice(twice)));
        let poor = entry(8, "b account-0 account-1 2000");
        let found = checked(|outcome| {
            outcome.acknowledged[1].result = None;
            outcome.journal.insert(1, poor.clone());
        });
        assert_eq!(found, Err(LedgerViolation::Overdrawn(poor)));
        let found = checked(|outcome| outcome.balances.extend([(account(3), 999)]));
        assert_eq!(
            found,
            Err(LedgerViolation::Balance {
                account: account(3),
                expected: OPENING_BALANCE,
                found: 999
            })
        );
    }
}
