//! The checks and errors that the requests of all views share.

use raftlog_client::Error;
use raftlog_model::attributes::check_subject;
use raftlog_proto::reason;
use raftlog_web_ui::UiRequestError;

use super::operations;

/// Rejects a request for these subjects or prefixes that the cluster would reject.
pub(super) fn admit(texts: &[&str]) -> Result<(), UiRequestError> {
    if let Some(rejection) = operations::rejection() {
        return Err(UiRequestError::Forbidden(rejection));
    }
    let checked = texts.iter().try_for_each(|text| check_subject(text));
    checked.map_err(|invalid| UiRequestError::Invalid(invalid.to_string()))
}

pub(super) fn request_error(error: Error) -> UiRequestError {
    match error {
        Error::Refused { reason, message }
            if [reason::UNAUTHENTICATED, reason::FORBIDDEN].contains(&reason.as_str()) =>
        {
            UiRequestError::Forbidden(message)
        }
        Error::Refused { reason, message } if reason == reason::NO_SUCH_CONSUMER => {
            UiRequestError::NotFound(message)
        }
        Error::Refused { reason, message } if reason == reason::OUT_OF_RANGE => {
            UiRequestError::Dropped(message)
        }
        Error::Invalid(message) => UiRequestError::Invalid(message),
        Error::NoLongerHeld { first_index, .. } => {
            UiRequestError::Dropped(format!("the events before index {first_index} were dropped"))
        }
        error => UiRequestError::Failed(error.to_string()),
    }
}
