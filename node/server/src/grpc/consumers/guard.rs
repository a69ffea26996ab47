//! Keeps a declaration from losing its tags or groups at a node that does not know them.
//!
//! On the wire, a declaration with either has its name in `guarded_name`, so such a node finds no name and rejects it. Within this node and
//! for its replicator, the name is always in `name`.

use std::mem::take;

use raftlog_model::feature::FeatureLevel;
use raftlog_proto::v1::DeclareConsumerRequest;
use raftlog_proto::v1::consumer_call::Request;
use raftlog_proto::{error, reason};
use tonic::{Code, Status};

use crate::grpc::rejection;

const GROUPS: (&str, FeatureLevel) = ("groups", FeatureLevel::GROUPS);

fn has_tags(declaration: &DeclareConsumerRequest) -> bool {
    let tags = declaration.settings.as_ref().and_then(|it| it.tags.as_ref());
    tags.is_some_and(|tags| !tags.alternatives.is_empty())
}

/// The feature that an earlier version would drop from a declaration, and the level that it needs.
fn gated_feature(declaration: &DeclareConsumerRequest) -> Option<(&'static str, FeatureLevel)> {
    if has_tags(declaration) {
        return Some(("tags", FeatureLevel::TAGS));
    }
    declaration.settings.as_ref()?.uses_groups().then_some(GROUPS)
}

/// Rejects the request of a gRPC client that would work here, but lose its tags at an earlier version. Groups are accepted with `name`:
/// a client of such a version may declare the settings that it has read, with the fields that it does not know.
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
        Request::Declare(it) if gated_feature(it).is_some() => {
            Some(Request::Declare(DeclareConsumerRequest {
                name: String::new(),
                guarded_name: it.name.clone(),
                ..it.clone()
            }))
        }
        _ => None,
    }
}

/// Rejects a declaration with tags or groups unless this committed level has them.
pub(super) fn check_level(request: &Request, level: Option<FeatureLevel>) -> Result<(), Status> {
    let Request::Declare(declaration) = request else {
        return Ok(());
    };
    match gated_feature(declaration) {
        Some(feature @ (_, needed)) if level < Some(needed) => Err(unavailable(feature)),
        _ => Ok(()),
    }
}

/// Names the cause if a leader of an earlier version has refused a request: it has only missed the name, or the method.
pub(super) fn explain_refusal(request: &Request, refusal: Status, level: Option<FeatureLevel>) -> Status {
    match (request, refusal.code()) {
        (Request::Groups(_), Code::Unimplemented) => unavailable(GROUPS),
        (_, Code::InvalidArgument) => check_level(request, level).err().unwrap_or(refusal),
        _ => refusal,
    }
}

fn unavailable((feature, needed): (&str, FeatureLevel)) -> Status {
    let message = format!(
        "a consumer with {feature} needs feature level {needed}: upgrade all members, and run 'raftctl feature-level raise'"
    );
    error::status(Code::FailedPrecondition, reason::FEATURE_UNAVAILABLE, message)
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{ConsumerPriorities, ConsumerSettings, ConsumerTags, ListGroupsRequest};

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
    fn tags_need_their_level() {
        let reason =
            |tags, level| error::reason_of(&check_level(&declaration("c", "", tags), Some(level)).err()?);
        assert_eq!(
            reason(&["a"], FeatureLevel::SERVED_MIN).as_deref(),
            Some(reason::FEATURE_UNAVAILABLE)
        );
        assert_eq!(reason(&["a"], FeatureLevel::TAGS), None);
        assert_eq!(reason(&[], FeatureLevel::SERVED_MIN), None);
    }

    fn grouping(group_depth: u32, priorities: &[(&str, i32)], max_leases_per_group: u32) -> Request {
        let by_prefix = priorities
            .iter()
            .map(|&(prefix, it)| (prefix.into(), it))
            .collect();
        Request::Declare(DeclareConsumerRequest {
            name: "c".into(),
            settings: Some(ConsumerSettings {
                group_depth: Some(group_depth),
                priorities: Some(ConsumerPriorities { by_prefix }),
                max_leases_per_group: Some(max_leases_per_group),
                ..Default::default()
            }),
            ..Default::default()
        })
    }

    #[test]
    fn each_setting_of_groups_needs_the_level_and_is_forwarded_with_a_guarded_name() {
        for own in [
            grouping(1, &[], 0),
            grouping(0, &[("a/", -1)], 0),
            grouping(0, &[], 1),
        ] {
            assert!(check_guard(&own).is_ok());
            let mut sent = guarded(&own).unwrap();
            assert!(matches!(&sent, Request::Declare(it) if it.name.is_empty()));
            remove_guard(&mut sent);
            assert_eq!(sent, own);
            assert!(check_level(&own, Some(FeatureLevel::GROUPS)).is_ok());
            let refusal = check_level(&own, Some(FeatureLevel::SERVED_MIN)).unwrap_err();
            assert!(refusal.message().contains("with groups needs"), "{refusal}");
        }
        let none = grouping(0, &[], 0);
        assert!(guarded(&none).is_none() && check_level(&none, Some(FeatureLevel::SERVED_MIN)).is_ok());
    }

    #[test]
    fn refusal_of_an_earlier_leader_is_explained() {
        let listing = Request::Groups(ListGroupsRequest::default());
        let declaring = grouping(1, &[], 0);
        for (request, code, level, told) in [
            (
                &listing,
                Code::Unimplemented,
                FeatureLevel::SERVED_MIN,
                Code::FailedPrecondition,
            ),
            (
                &listing,
                Code::InvalidArgument,
                FeatureLevel::SERVED_MIN,
                Code::InvalidArgument,
            ),
            (
                &declaring,
                Code::InvalidArgument,
                FeatureLevel::SERVED_MIN,
                Code::FailedPrecondition,
            ),
            (
                &declaring,
                Code::InvalidArgument,
                FeatureLevel::GROUPS,
                Code::InvalidArgument,
            ),
        ] {
            let explained = explain_refusal(request, Status::new(code, ""), Some(level));
            assert_eq!(explained.code(), told, "{request:?}, {code:?}");
        }
    }
}
