//! Which version of the certificates and access rules the kubelet of a pod was made to fetch.
//!
//! A kubelet updates mounted files every 60 to 90 seconds, and whenever their pod changes. So the operator changes an annotation. It does
//! so twice, because the kubelet may learn of the first change of the pod before it learns of the new files.

use k8s_openapi::jiff::Timestamp;

/// Time between the two changes.
const SECOND_AFTER_SECONDS: i64 = 2;

/// The annotation of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodFilesDigestAnnotation {
    /// The digest of the files; empty without an annotation.
    digest: String,
    /// The time of the first change, until the second is made.
    first_at: Option<i64>,
    /// The time of this view.
    now: i64,
}

impl PodFilesDigestAnnotation {
    /// Reads `DIGEST@SECONDS` after the first change, and `DIGEST` after the second.
    pub fn new(annotation: Option<&str>, now: Timestamp) -> Self {
        let text = annotation.unwrap_or_default();
        let (digest, time) = text.split_once('@').unwrap_or((text, ""));
        Self {
            digest: digest.to_owned(),
            first_at: time.parse().ok(),
            now: now.as_second(),
        }
    }

    /// The annotation to write now for the files with that digest, if any.
    pub fn next(&self, digest: &str) -> Option<String> {
        if self.digest != digest {
            return Some(format!("{digest}@{}", self.now));
        }
        // The clock of an earlier operator may have been ahead.
        let is_due = |first_at: i64| !(0..SECOND_AFTER_SECONDS).contains(&self.now.saturating_sub(first_at));
        self.first_at.is_some_and(is_due).then(|| digest.to_owned())
    }

    /// Whether the second change has yet to be made.
    pub fn is_halfway(&self) -> bool {
        self.first_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_changes_twice_for_new_files() {
        for (annotation, expected) in [
            (None, Some("new@100")),
            (Some("old"), Some("new@100")),
            (Some("old@99"), Some("new@100")),
            (Some("new@99"), None),
            (Some("new@98"), Some("new")),
            (Some("new@500"), Some("new")),
            (Some("new"), None),
        ] {
            let files = PodFilesDigestAnnotation::new(annotation, Timestamp::from_second(100).unwrap());
            assert_eq!(files.next("new").as_deref(), expected, "{annotation:?}");
        }
    }
}
