//! The result of the container that restores an archive.

use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;

use super::container::cause_of_end;
use crate::resources::bootstrap;
use crate::resources::record::BootstrapRestoreReport;
use crate::text::excerpt;

/// The ways in which the container can end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreContainerOutcome {
    /// It restored the archive.
    Restored(BootstrapRestoreReport),
    /// It found data on the volume, and left them alone.
    Skipped,
    /// Its latest attempt failed with this line.
    Failed(String),
    /// Its latest attempt needed a confirmation.
    Rejected(RestoreDataLossWarning),
}

/// The termination message of a restore that may lose operations of `spec.archive`. Each text is one line for people.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RestoreDataLossWarning {
    /// That archive has these newer operations.
    Loses(String),
    /// That archive cannot be read, because of this error.
    Unchecked(String),
}

/// The termination message of `raftctl archive restore --first-start`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RestoreTerminationMessage {
    #[serde(flatten)]
    restored: BootstrapRestoreReport,
    skipped: bool,
}

impl RestoreContainerOutcome {
    /// The outcome of a pod's restore container; `None` if the pod has no such container, or that has never ended.
    pub fn of(pod: &Pod) -> Option<Self> {
        let mut statuses = pod.status.as_ref()?.init_container_statuses.iter().flatten();
        let status = statuses.find(|status| status.name == bootstrap::NAME)?;
        let mut states = [&status.state, &status.last_state].into_iter().flatten();
        let end = states.find_map(|state| state.terminated.as_ref())?;
        let message = end.message.as_deref().unwrap_or_default();
        if end.exit_code != 0 {
            if let Ok(rewind) = serde_json::from_str(message) {
                return Some(Self::Rejected(rewind));
            }
            let line = cause_of_end(&status.name, end).or_else(|| end.reason.clone());
            return Some(Self::Failed(excerpt(line.as_deref().unwrap_or("it failed"))));
        }
        Some(match serde_json::from_str(message).unwrap_or_default() {
            RestoreTerminationMessage { skipped: true, .. } => Self::Skipped,
            RestoreTerminationMessage { restored, .. } => Self::Restored(restored),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_end_is_read_from_the_termination_message() {
        for (state, code, message, expected) in [
            (
                "state",
                0,
                r#"{"index":3}"#,
                RestoreContainerOutcome::Restored(BootstrapRestoreReport::up_to(3)),
            ),
            (
                "state",
                0,
                "",
                RestoreContainerOutcome::Restored(BootstrapRestoreReport::default()),
            ),
            (
                "state",
                0,
                r#"{"skipped":true}"#,
                RestoreContainerOutcome::Skipped,
            ),
            (
                "lastState",
                1,
                "a\nno operation 9\n",
                RestoreContainerOutcome::Failed("no operation 9".into()),
            ),
        ] {
            let status = json!({
                "name": "restore", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                state: {"terminated": {"exitCode": code, "message": message}},
            });
            let pod = serde_json::from_value(json!({"status": {"initContainerStatuses": [status]}}));
            assert_eq!(RestoreContainerOutcome::of(&pod.unwrap()), Some(expected));
        }
    }
}
