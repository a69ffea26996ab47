//! The state that the gRPC services of all ports share.

use std::path::PathBuf;
use std::sync::Arc;

use raftlog_access::AccessGuard;
use raftlog_executors::ApplyResultHashCache;
use raftlog_net::listener::ConnectionLimiter;
use raftlog_process::volume::VolumeMonitor;
use raftlog_reads::reader::OperationReader;
use raftlog_reads::subjects::SubjectIndex;

use crate::runtime::consumers::ConsumerRuntime;
use crate::runtime::grpc::watchers::WatcherRegistry;
use crate::runtime::handle::ReplicatorCoreHandle;

#[derive(Clone)]
pub(in crate::runtime) struct ReplicatorGrpcState {
    pub(in crate::runtime) handle: ReplicatorCoreHandle,
    pub(in crate::runtime) reader: Arc<OperationReader>,
    pub(in crate::runtime) watchers: WatcherRegistry,
    pub(in crate::runtime) hashes: ApplyResultHashCache,
    pub(in crate::runtime) subjects: SubjectIndex,
    pub(in crate::runtime) consumers: Arc<ConsumerRuntime>,
    pub(in crate::runtime) connections: ConnectionLimiter,
    pub(in crate::runtime) guard: AccessGuard,
    pub(in crate::runtime) data_dir: PathBuf,
    pub(in crate::runtime) volume: VolumeMonitor,
}
