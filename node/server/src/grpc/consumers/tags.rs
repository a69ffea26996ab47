//! Keeps a declaration from losing its tags at a node that does not know them.
//!
//! On the wire, a declaration with tags has its name in `guarded_name`, so such a node finds no name and rejects it. Within this node and
//! for its replicator, the name is always in `name`.

use std::mem::take;

use raftlog_model::feature::FeatureLevel;
use raftlog_proto::v1::DeclareConsumerRequest;
use raftlog_proto::v1::consumer_call::Request;
use raftlog_proto::{error, reason};
use tonic::{Code, Status};

use crate::grpc::rejection;

fn has_tags(declaration: &DeclareConsumerRequest) -> bool {
    let tags = declaration.settings.as_ref().and_then(|it| it.tags.as_ref());
    tags.is_some_and(|tags| !tags.alternatives.is_empty())
}

/// Rejects the request of a gRPC client that would work here, but lose its tags at an earlier version.
pub(super) fn check_guard(request: &Request) -> Result<(), Status> {
    match request {
        Request::Declare(it) if !it.name.is_empty() && (has_tags(it) || !it.guarded_name.is_empty()) => Err(
            rejection::invalid("a declaration with tags has guarded_name in place of name: leave name empty"),
        ),
        _ => Ok(()),
    }
}

/// Moves the name of a declaration to `name`.
pub(super) fn remove_guard(request: &mut Request) {
    if let Request::Declare(declaration) = request
        && declaration.name.is_empty()
    {
        declaration.name = take(&mut declaration.guarded_name);
    }
}

/// The request for another node, if it has to differ.
pub(super) fn guarded(request: &Request) -> Option<Request> {
    match request {
        Request::Declare(it) if has_tags(it) => Some(Request::Declare(DeclareConsumerRequest {
            name: String::new(),
            guarded_name: it.name.clone(),
            ..it.clone()
        })),
        _ => None,
    }
}

/// Rejects a declaration with tags unless this committed level has them.
pub(super) fn check_level(request: &Request, level: Option<FeatureLevel>) -> Result<(), Status> {
    let needed = FeatureLevel::TAGS;
    match request {
        Request::Declare(declaration) if has_tags(declaration) && level < Some(needed) => {
            let message = format!(
                "a consumer with tags needs feature level {needed}: upgrade all members, and run 'raftctl feature-level raise'"
            );
            Err(error::status(
                Code::FailedPrecondition,
                reason::FEATURE_UNAVAILABLE,
                message,
            ))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ConsumerSettings, ConsumerTags};

    use super::*;

    fn declaration(name: &str, guarded_name: &str, tags: &[&str]) -> Request {
        let alternatives = tags.iter().map(ToString::to_string).collect();
        Request::Declare(DeclareConsumerRequest {
            name: name.into(),
            guarded_name: guarded_name.into(),
            settings: Some(ConsumerSettings {
                tags: Some(ConsumerTags { alternatives }),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    #[test]
    fn tags_travel_only_with_a_guarded_name() {
        let own = declaration("c", "", &["a"]);
        assert!(check_guard(&own).is_err() && check_guard(&declaration("c", "d", &[])).is_err());
        let mut sent = guarded(&own).unwrap();
        assert_eq!(sent, declaration("", "c", &["a"]));
        assert!(check_guard(&sent).is_ok());
        remove_guard(&mut sent);
        assert_eq!(sent, own);
        assert_eq!(guarded(&declaration("c", "", &[])), None);
    }

    #[test]
    fn only_tags_need_their_level() {
        let reason =
            |tags, level| error::reason_of(&check_level(&declaration("c", "", tags), Some(level)).err()?);
        assert_eq!(
            reason(&["a"], FeatureLevel::SERVED_MIN).as_deref(),
            Some(reason::FEATURE_UNAVAILABLE)
        );
        assert_eq!(reason(&["a"], FeatureLevel::TAGS), None);
        assert_eq!(reason(&[], FeatureLevel::SERVED_MIN), None);
    }
}
