//! Simulates a separate host for each pod: namespaces with their own disk, connected to a bridge in another
//! namespace. There, tests can cut links, and lose and delay data between pods. Other processes do not see any of it,
//! and it ends with the test.
//!
//! A thread in the namespace of the bridge reaches every pod directly, so faults between pods do not affect clients.

use crate::cluster::LinuxNamespaceHost;
use crate::links::{self, InjectedNetworkDelays, InjectedPacketLosses, peer_address, pod_address};
use crate::namespace::LinuxNamespace;
use crate::relay::LatencyInjectingProxy;
use crate::volume;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use test_support::requirements;
use tokio::runtime::{self, Runtime};

const TOOLS: [&str; 6] = [
    "unshare",
    "nsenter",
    "ip",
    "iptables-restore",
    "iptables-save",
    "mount",
];

/// The namespaces of the pods and of the bridge.
#[derive(Debug)]
pub struct LinuxNamespaceNetwork {
    pods: BTreeMap<u32, LinuxNamespace>,
    hub: LinuxNamespace,
    delays: InjectedNetworkDelays,
    relay: Option<LatencyInjectingProxy>,
    directory: TempDir,
}

impl LinuxNamespaceNetwork {
    /// Creates a network with `nodes` pods, each with a disk of `mebibytes`, and moves the calling thread to the
    /// bridge. Skips the test if that is impossible.
    pub fn make(nodes: u32, mebibytes: u32) -> Self {
        requirements::root("create network namespaces");
        for tool in TOOLS {
            requirements::binary(tool);
        }
        Self::try_make(nodes, mebibytes).unwrap_or_else(|why| requirements::skip(&why))
    }

    fn try_make(nodes: u32, mebibytes: u32) -> Result<Self, String> {
        let hub = LinuxNamespace::network()?;
        let directory = tempfile::tempdir().map_err(|error| format!("cannot make a directory: {error}"))?;
        hub.enter_network()?;
        hub.run(&["ip", "-batch", "-"], &hub_devices(nodes))?;
        let mut pods = BTreeMap::new();
        for node in 1..=nodes {
            let pod = LinuxNamespace::network_and_mounts()?;
            hub.run(&["ip", "-batch", "-"], &link_to(node, pod.holder()))?;
            pod.run(&["ip", "-batch", "-"], &pod_devices(node))?;
            mount(&pod, &disk(directory.path(), node), mebibytes)?;
            pods.insert(node, pod);
        }
        let network = Self {
            pods,
            hub,
            delays: InjectedNetworkDelays::default(),
            relay: None,
            directory,
        };
        // Checks that the kernel supports random packet loss.
        let mut losses = InjectedPacketLosses::default();
        losses.lose((1, 2), 50);
        network.try_set(&losses)?;
        network.try_set(&InjectedPacketLosses::default())?;
        Ok(network)
    }

    /// Relays the connections between pods that listen on these ports.
    ///
    /// # Panics
    /// When it cannot listen.
    pub async fn relay(&mut self, ports: &[(u32, u16)]) {
        let relay = LatencyInjectingProxy::start(ports, &self.delays).await;
        self.relay = Some(relay.unwrap_or_else(|why| panic!("{why}")));
    }

    /// The hosts of all pods, by node number.
    pub fn hosts(&self) -> BTreeMap<u32, LinuxNamespaceHost> {
        let host = |(&node, pod): (&u32, &LinuxNamespace)| {
            let host = LinuxNamespaceHost {
                address: pod_address(node),
                peer_address: peer_address(node),
                launcher: pod.launcher(),
            };
            (node, host)
        };
        self.pods.iter().map(host).collect()
    }

    /// The mount point of each host's disk, as its pod sees it.
    pub fn disks(&self) -> BTreeMap<u32, PathBuf> {
        let location = |&node: &u32| (node, disk(self.directory.path(), node));
        self.pods.keys().map(location).collect()
    }

    /// Replaces the current packet losses.
    ///
    /// # Panics
    /// When the kernel rejects the rules.
    pub fn set_losses(&self, losses: &InjectedPacketLosses) {
        self.try_set(losses).unwrap_or_else(|why| panic!("{why}"));
    }

    fn try_set(&self, losses: &InjectedPacketLosses) -> Result<(), String> {
        self.hub
            .run(&["iptables-restore", "--wait"], &losses.rules())
            .map(drop)
    }

    /// The number of packets that were lost since the last change of the losses.
    ///
    /// # Panics
    /// When the counters cannot be read.
    pub fn dropped(&self) -> u64 {
        let saved = self
            .hub
            .run(&["iptables-save", "--counters", "--table", "filter"], "");
        links::dropped(&saved.unwrap_or_else(|why| panic!("{why}")))
    }

    /// The delays of links.
    pub fn delays(&self) -> &InjectedNetworkDelays {
        &self.delays
    }

    /// Fills the disk of a pod.
    pub fn fill_disk(&self, node: u32) {
        volume::fill(&self.disk_from_outside(node), 0);
    }

    /// Frees the space that [`LinuxNamespaceNetwork::fill_disk`] took.
    pub fn free_disk_space(&self, node: u32) {
        volume::free_space(&self.disk_from_outside(node));
    }

    fn disk_from_outside(&self, node: u32) -> PathBuf {
        self.from_outside(node, &disk(self.directory.path(), node))
    }

    /// Translates a path in a pod to a path for this process.
    pub fn from_outside(&self, node: u32, path: &Path) -> PathBuf {
        let pod = self.pods.get(&node).expect("a node number of this network");
        pod.root()
            .join(path.strip_prefix("/").expect("paths of pods are absolute"))
    }
}

/// Starts a runtime whose threads are in the network namespace of the calling thread.
///
/// # Panics
/// When it cannot be started.
pub fn runtime() -> Runtime {
    runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime can be started")
}

/// Runs a test whose processes share a loopback interface that nothing else reaches. Skips the test if that is impossible.
pub fn run_isolated(test: impl Future<Output = ()>) {
    requirements::root("create network namespaces");
    for tool in ["unshare", "nsenter", "ip"] {
        requirements::binary(tool);
    }
    // Builds the binaries before this thread leaves the host's network.
    crate::binaries::path("raft-node");
    let namespace = LinuxNamespace::network().unwrap_or_else(|why| requirements::skip(&why));
    let entered = namespace
        .run(&["ip", "link", "set", "lo", "up"], "")
        .and_then(|_| namespace.enter_network());
    entered.unwrap_or_else(|why| requirements::skip(&why));
    runtime().block_on(test);
}

fn disk(directory: &Path, node: u32) -> PathBuf {
    directory.join(format!("pod{node}"))
}

fn mount(pod: &LinuxNamespace, disk: &Path, mebibytes: u32) -> Result<(), String> {
    fs::create_dir(disk).map_err(|error| format!("cannot make {}: {error}", disk.display()))?;
    let disk = disk
        .to_str()
        .ok_or("the name of the temporary directory is not UTF-8")?;
    let options = format!("size={mebibytes}m,mode=0755");
    pod.run(
        &["mount", "-t", "tmpfs", "-o", &options, "raftlog-test", disk],
        "",
    )
    .map(drop)
}

fn hub_devices(nodes: u32) -> String {
    let mut batch = "link set lo up\n\
        link add hub type bridge\n\
        link set hub up\n\
        address add 10.77.0.254/16 dev hub\n"
        .to_owned();
    for node in 1..=nodes {
        writeln!(batch, "address add {}/32 dev hub", peer_address(node)).expect("a string takes everything");
    }
    batch
}

fn link_to(node: u32, holder: u32) -> String {
    format!(
        "link add pod{node} type veth peer name eth0 netns {holder}\n\
         link set pod{node} master hub\n\
         link set pod{node} up\n"
    )
}

fn pod_devices(node: u32) -> String {
    format!(
        "link set lo up\n\
         address add {}/16 dev eth0\n\
         link set eth0 up\n",
        pod_address(node)
    )
}
