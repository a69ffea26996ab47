//! Notifications of changes that watches deliver.

/// Identifies a RaftCluster or a RaftConsumer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NamespacedName {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// Is notified of changes.
pub trait KubeWatchListener: Send + Sync + 'static {
    /// A RaftCluster or RaftConsumer was created or deleted, or its spec changed.
    fn spec_changed(&self, key: NamespacedName);
    /// An object that belongs to one of them changed.
    fn object_changed(&self, key: NamespacedName);
    /// Any object may have changed.
    fn all_changed(&self);
}
