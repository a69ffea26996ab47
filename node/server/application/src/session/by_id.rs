//! The sessions by their IDs. Most entries use the session of the entry before them, which is found without a search, so that idle sessions
//! cost an operation little.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::ClientSession;

#[derive(Debug, Clone, Default)]
pub(super) struct SessionsById {
    /// In no order.
    rows: Vec<(Arc<str>, ClientSession)>,
    /// The position of each ID in `rows`.
    positions: BTreeMap<Arc<str>, usize>,
    /// The position that was last changed. It may have another session by now, or none.
    latest: usize,
}

impl SessionsById {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    fn position(&self, id: &str) -> Option<usize> {
        match self.rows.get(self.latest) {
            Some((latest, _)) if **latest == *id => Some(self.latest),
            _ => self.positions.get(id).copied(),
        }
    }

    pub(super) fn get(&self, id: &str) -> Option<&ClientSession> {
        self.position(id).map(|position| &self.rows[position].1)
    }

    pub(super) fn get_mut(&mut self, id: &str) -> Option<&mut ClientSession> {
        self.latest = self.position(id)?;
        Some(&mut self.rows[self.latest].1)
    }

    /// Adds a session under an ID that has none.
    pub(super) fn insert(&mut self, id: Arc<str>, session: ClientSession) -> &mut ClientSession {
        self.latest = self.rows.len();
        let other = self.positions.insert(Arc::clone(&id), self.latest);
        assert!(other.is_none(), "a client has one session");
        &mut self.rows.push_mut((id, session)).1
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<ClientSession> {
        let position = self.positions.remove(id)?;
        let (_, session) = self.rows.swap_remove(position);
        if let Some((moved, _)) = self.rows.get(position) {
            self.positions.insert(Arc::clone(moved), position);
        }
        Some(session)
    }

    /// In the order of the IDs.
    pub(super) fn iter(&self) -> impl Iterator<Item = &(Arc<str>, ClientSession)> {
        self.positions.values().map(|&position| &self.rows[position])
    }

    /// The IDs that begin with `prefix` and are longer.
    pub(super) fn ids_with_prefix<'a, 'p>(
        &'a self,
        prefix: &'p str,
    ) -> impl Iterator<Item = &'a Arc<str>> + use<'a, 'p> {
        let later = self
            .positions
            .range::<str, _>((Bound::Excluded(prefix), Bound::Unbounded));
        later
            .map(|(id, _)| id)
            .take_while(move |id| id.starts_with(prefix))
    }
}

/// Positions depend on the history, and are no part of the state.
impl PartialEq for SessionsById {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

#[cfg(test)]
mod tests {
    use raftlog_model::ids::LogIndex;

    use super::*;

    fn table(ids: &[&str]) -> SessionsById {
        let mut table = SessionsById::default();
        for &id in ids {
            table.insert(id.into(), ClientSession::default()).last_use = LogIndex(id.len() as u64);
        }
        table
    }

    #[test]
    fn removal_changes_no_other_session_whichever_was_used_last() {
        let ids = ["bb", "a", "ccc"];
        for (used, removed) in ids
            .into_iter()
            .flat_map(|used| ids.map(|removed| (used, removed)))
        {
            let mut left = table(&ids);
            left.get_mut(used).unwrap();
            assert_eq!(left.remove(removed).unwrap().last_use.0, removed.len() as u64);
            for id in ids {
                let found = left.get(id).map(|session| session.last_use.0);
                assert_eq!(found, (id != removed).then_some(id.len() as u64));
            }
            let others: Vec<_> = ids.into_iter().rev().filter(|&id| id != removed).collect();
            assert_eq!(left, table(&others));
        }
    }
}
