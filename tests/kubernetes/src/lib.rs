//! Helpers for the tests in `tests/`. They use a cluster by `kubectl` and `helm`, as people do, so that they run on
//! kind, minikube and every other cluster that has the images.
//!
//! - [`requirements`] checks what a test needs, and skips it otherwise.
//! - [`command`] runs commands and reports their output if they fail. [`wait`] polls a condition until a deadline.
//! - [`sharing`] lets tests run at the same time, or alone.
//! - [`installation`] installs the operator in a namespace that enforces restricted Pod Security, and removes it again.
//!   [`raft_cluster`] is a RaftCluster in this namespace, and [`toolbox`] is a pod that runs raftctl.
//! - [`application`] is a pod with the documented volume, beside which the SDKs run.
//! - [`team`] is another namespace with a RaftConsumer and its endpoint.
//! - [`terminal`] runs the commands of the manual, and [`printed`] finds those of messages and samples.
//! - [`writer`] runs clients that write continuously. [`history`] checks their acknowledgements.
//! - [`cordon`] keeps new pods off Kubernetes nodes. [`kube_node_faults`] breaks them, by a given command. [`observer`] observes the
//!   status of nodes meanwhile. [`output_collector`] collects the output of processes.
//! - [`logs`] collects the logs of containers, and [`lines`] has the documented lines. [`report`] prints measurements.

pub mod application;
pub mod command;
pub mod containers;
pub mod cordon;
pub mod history;
pub mod installation;
pub mod kube_node_faults;
pub mod lines;
pub mod logs;
pub mod namespace_backup;
pub mod observer;
pub mod output_collector;
pub mod printed;
pub mod raft_cluster;
pub mod receiver;
pub mod report;
pub mod requirements;
pub mod sharing;
pub mod team;
pub mod terminal;
pub mod toolbox;
pub mod wait;
pub mod writer;
