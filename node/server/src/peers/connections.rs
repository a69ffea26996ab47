//! Connections for calls to other members that open on first use: at most one for each member, which is replaced when its address or the
//! TLS settings change.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use raftlog_core::NodeCoreStatus;
use raftlog_model::ids::MemberId;
use raftlog_model::member::RaftMember;
use raftlog_proto::v1::Header;
use raftlog_tls::ActiveTlsSettings;
use tonic::transport::Channel;

use crate::peers::connect::{self, PeerDialer};

pub(crate) struct PeerConnectionPool {
    dialer: PeerDialer,
    timeout: Duration,
    by_member: Mutex<BTreeMap<MemberId, PeerConnection>>,
}

#[derive(Clone)]
pub(crate) struct PeerConnection {
    address: Arc<str>,
    settings: Arc<ActiveTlsSettings>,
    pub(crate) channel: Channel,
}

impl PeerConnection {
    pub(crate) fn uses_tls(&self) -> bool {
        self.settings.to_members().is_some()
    }
}

impl PeerConnectionPool {
    /// `timeout` limits connection attempts, and the time until a dead member is detected.
    pub(crate) fn new(dialer: PeerDialer, timeout: Duration) -> Self {
        Self {
            dialer,
            timeout,
            by_member: Mutex::default(),
        }
    }

    /// The connection to a member at that address. Of the others, only those that are `needed` stay.
    pub(crate) fn get_or_connect(
        &self,
        member: MemberId,
        address: &str,
        needed: impl Fn(MemberId) -> bool,
    ) -> anyhow::Result<PeerConnection> {
        let settings = self.dialer.settings();
        let mut by_member = self.lock();
        by_member.retain(|&id, known| {
            let is_current = if id == member {
                *known.address == *address
            } else {
                needed(id)
            };
            is_current && Arc::ptr_eq(&known.settings, &settings)
        });
        if let Some(known) = by_member.get(&member) {
            return Ok(known.clone());
        }
        let channel = connect::connect_lazy(address, &settings, self.timeout)?;
        let connection = PeerConnection {
            address: address.into(),
            settings,
            channel,
        };
        Ok(by_member.entry(member).or_insert(connection).clone())
    }

    /// The channel and the header for a call of the service Raft, from the member with the status `own`.
    pub(crate) fn for_call(&self, own: &NodeCoreStatus, member: &RaftMember) -> Option<(Channel, Header)> {
        let is_listed = |id| own.configuration.member(id).is_some();
        let connection = self
            .get_or_connect(member.id, &member.peer_address, is_listed)
            .ok()?;
        let header = Header {
            cluster_id: own.cluster_id?.get(),
            from_member: own.member_id.get(),
            to_member: member.id.get(),
            ..Header::default()
        };
        Some((connection.channel, header))
    }

    /// The next call to that member opens a new connection.
    pub(crate) fn forget(&self, member: MemberId) {
        self.lock().remove(&member);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, PeerConnection>> {
        self.by_member.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
