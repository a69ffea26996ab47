//! A web page that shows a cluster: its leader, the log of each member, the latest operations, the consumers, and what is wrong.
//!
//! [`serve`] responds with the page, which is part of the binary, and with the [`UiClusterState`] that a [`UiStateSource`] returns. Only
//! pages of this server can read it. However many pages are open and however fast the cluster is, the source is asked at most once per
//! interval.
//!
//! A second view, at `/events`, shows the subjects and histories that [`events::UiEventSource`] reads. A third, at `/consumer`, shows the
//! queues of a [consumer], and is the only one that can change anything.

mod cluster;
pub mod consumer;
pub mod events;
mod files;
mod guard;
mod request;
mod sampler;
mod server;

pub use cluster::{
    UiClusterState, UiConsumer, UiHealthFinding, UiMember, UiOperation, UiOperationDetails, UiParkedQueue,
};
pub use request::UiRequestError;
pub use sampler::UiStateSource;
pub use server::{paths, serve};
