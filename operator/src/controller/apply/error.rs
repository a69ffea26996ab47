//! Errors of steps.

use thiserror::Error;

use crate::api::KubeApiError;

/// Reason of [`ReconcileStepError::Contested`].
pub const CONTESTED: &str = "Contested";
pub(super) const FORBIDDEN: &str = "Forbidden";
pub(super) const REJECTED: &str = "Refused";
const NAME_TAKEN: &str = "NameTaken";
/// The reasons of failures that persist until somebody removes their cause.
pub const PERMANENT_REASONS: [&str; 4] = [FORBIDDEN, REJECTED, NAME_TAKEN, CONTESTED];

/// A step failed. Its text is one line: what failed, why, and what to do.
#[derive(Debug, Error)]
pub enum ReconcileStepError {
    /// A call to the API server failed.
    #[error("{action}: {source}")]
    Call {
        /// A description of the step.
        action: String,
        /// The cause.
        source: KubeApiError,
    },
    /// An object of the same name belongs to another owner.
    #[error(
        "{object} exists already and does not belong to this {kind}: choose another name for the {kind}; or, if its owner can lose it and \
         its content, rename or delete it"
    )]
    Foreign {
        /// Its kind and name.
        object: String,
        /// RaftCluster or RaftConsumer.
        kind: String,
    },
    /// A StatefulSet would adopt a PVC that may belong to something else.
    #[error(
        "PersistentVolumeClaim {claim} exists without the labels of this RaftCluster: if it holds data of this RaftCluster, run kubectl \
         label pvc {claim} {labels}; otherwise choose another name for the RaftCluster"
    )]
    ForeignClaim {
        /// Its name.
        claim: String,
        /// The missing labels, as arguments.
        labels: String,
    },
    /// Another client changes the size or the class of new volumes.
    #[error(
        "{object} is not replaced, as its new volumes would not keep the size {claims}: find the admission webhook or the client that changes \
         it, or return to the previous spec.storage"
    )]
    Resized {
        /// Its kind and name.
        object: String,
        /// The wanted size and storage class.
        claims: String,
    },
    /// A call to a node failed.
    #[error("{action}: {message}")]
    Node {
        /// A description of the step.
        action: String,
        /// The cause.
        message: String,
    },
    /// Another writer reverts each repair of the object.
    #[error(
        "another client changes {object} after each repair: find it with `kubectl get {object} --show-managed-fields --output yaml`, \
         and stop it or change the spec"
    )]
    Contested {
        /// Its kind and name.
        object: String,
    },
    /// A certificate cannot be created.
    #[error("the certificates of {cluster} cannot be renewed: {message}")]
    Certificate {
        /// The RaftCluster.
        cluster: String,
        /// The cause.
        message: String,
    },
    /// The pod of the node has no address.
    #[error("{action}: the node's pod has no address")]
    NoAddress {
        /// A description of the step.
        action: String,
    },
}

impl ReconcileStepError {
    /// Reason in conditions and Events, and label in metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Call { source, .. } if source.is_stale() => "CallFailed",
            Self::Call { source, .. } => match source.code() {
                Some(401 | 403) => FORBIDDEN,
                Some(422 | 400) => REJECTED,
                Some(429) => "Postponed",
                Some(_) => "CallFailed",
                None => "Unreachable",
            },
            Self::Foreign { .. } | Self::ForeignClaim { .. } => NAME_TAKEN,
            Self::Contested { .. } | Self::Resized { .. } => CONTESTED,
            Self::Node { .. } | Self::NoAddress { .. } => "NodeRefused",
            Self::Certificate { .. } => "CertificateFailed",
        }
    }

    /// Whether the step was decided on a stale view: the next plan decides again.
    pub fn is_stale(&self) -> bool {
        match self {
            Self::Call { source, .. } => source.is_stale(),
            Self::NoAddress { .. } => true,
            Self::Foreign { .. }
            | Self::ForeignClaim { .. }
            | Self::Contested { .. }
            | Self::Resized { .. }
            | Self::Certificate { .. }
            | Self::Node { .. } => false,
        }
    }
}
