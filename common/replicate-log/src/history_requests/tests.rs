use std::sync::Arc;

use prost::Message as _;
use raftlog_model::attributes::TagFilter;

use super::*;
use crate::CopiedOperations;
use crate::selection::SubjectSelection;

const FROM: OperationIndex = OperationIndex(2);
const THROUGH: OperationIndex = OperationIndex(5);
const TO: OperationIndex = OperationIndex(9);

fn range() -> SubjectFilteredLogRange {
    SubjectFilteredLogRange {
        selection: SubjectSelection::Subject("a".into()).into(),
        from: FROM,
        to: TO,
    }
}

fn check_request<R: HistoryRpc + Clone>(request: &R, variant: fn(R) -> AnyHistoryRequest, wire: &[u8]) {
    assert_eq!(request.encode().encode_to_vec(), wire);
    let received = v1::HistoryQuestion::decode(wire).unwrap();
    assert_eq!(
        AnyHistoryRequest::decode(received),
        Some(variant(request.clone()))
    );
}

fn check_response<R: HistoryRpc>(request: &R, response: R::Response, wire: &[u8]) {
    assert_eq!(R::encode_response(response).encode_to_vec(), wire);
    let received = request.decode_response(v1::HistoryPart::decode(wire).unwrap());
    assert_eq!(R::encode_response(received.unwrap()).encode_to_vec(), wire);
}

#[test]
fn messages_keep_their_released_bytes() {
    let read = FilteredLogReadRequest {
        range: range(),
        bytes_max: 7,
    };
    check_request(
        &read,
        AnyHistoryRequest::ReadMatches,
        b"\x08\x02\x10\x09\x22\x01a\x28\x07",
    );
    let response = FilteredLogReadResponse {
        operations: Vec::new(),
        through: THROUGH,
    };
    check_response(&read, response, b"\x08\x05");

    let count = FilteredLogCountRequest { range: range() };
    check_request(
        &count,
        AnyHistoryRequest::CountMatches,
        b"\x08\x02\x10\x09\x22\x01a\x30\x01",
    );
    let response = FilteredLogCountResponse {
        count: 4,
        through: THROUGH,
    };
    check_response(&count, response, b"\x08\x05\x18\x04");

    let find = LogIndexForTimeRequest {
        time: UnixMicros(7),
        to: TO,
    };
    check_request(
        &find,
        AnyHistoryRequest::FindTime,
        b"\x08\x01\x10\x09\x1a\x00\x38\x07",
    );
    check_response(
        &find,
        LogIndexForTimeResponse { last_before: THROUGH },
        b"\x08\x05",
    );

    let copy = CopyOperationsRequest { from: FROM, to: TO };
    check_request(
        &copy,
        AnyHistoryRequest::CopyOperations,
        b"\x08\x02\x10\x09\x40\x01",
    );
    let response = CopiedOperations::from(v1::CopiedOperations {
        last_index: 5,
        ..Default::default()
    });
    check_response(&copy, response, b"\x08\x05\x22\x02\x10\x05");

    let erase = ErasureRangeRequest {
        erasure: v1::EraseRequest::default(),
    };
    check_request(&erase, AnyHistoryRequest::ErasureRange, b"\x4a\x00");
    check_response(&erase, ErasureRangeResponse::default(), b"\x2a\x00");

    let late = LateFiringsRequest {
        from: OperationIndex(2),
        to: TO,
        erasure: OperationIndex(7),
    };
    check_request(&late, AnyHistoryRequest::LateFirings, b"\x08\x02\x10\x09\x60\x07");
    let response = LateFiringsResponse {
        fired: vec![4],
        through: THROUGH,
    };
    check_response(&late, response, b"\x08\x05\x42\x01\x04");

    let progress = ErasureProgressRequest {
        erasure: v1::GetErasureRequest::default(),
        commit: TO,
    };
    check_request(&progress, AnyHistoryRequest::ErasureProgress, b"\x10\x09\x52\x00");
    let response = ErasureProgressResponse {
        index: THROUGH,
        member: v1::MemberErasure::default(),
    };
    check_response(&progress, response, b"\x08\x05\x32\x00");

    let cutoffs = MemberCutoffsRequest {
        cluster: ClusterId::new(7).unwrap(),
    };
    check_request(
        &cutoffs,
        AnyHistoryRequest::MemberCutoffs,
        b"\x59\x07\0\0\0\0\0\0\0",
    );
    check_response(
        &cutoffs,
        [("a", THROUGH)].into_iter().collect(),
        b"\x3a\x07{\"a\":5}",
    );
}

#[test]
fn response_has_to_fit_its_request() {
    let read = FilteredLogReadRequest {
        range: range(),
        bytes_max: 7,
    };
    for (found, through, fits) in [
        (vec![(2, "a"), (9, "a")], 9, true),
        (vec![], 1, false),
        (vec![], 10, false),
        (vec![(1, "a")], 5, false),
        (vec![(6, "a")], 5, false),
        (vec![(3, "a"), (3, "a")], 5, false),
        (vec![(3, "b")], 5, false),
    ] {
        let operations = found.iter().map(|&(index, subject)| v1::LoggedOperation {
            index,
            subject: subject.into(),
            ..Default::default()
        });
        let response = FilteredLogReadResponse {
            operations: operations.collect(),
            through: OperationIndex(through),
        };
        let part = FilteredLogReadRequest::encode_response(response.clone());
        assert_eq!(read.decode_response(part), fits.then_some(response));
    }

    let part = v1::HistoryPart {
        through_index: 5,
        count: 5,
        ..Default::default()
    };
    let count = FilteredLogCountRequest { range: range() };
    assert_eq!(count.decode_response(part.clone()), None);
    let find = LogIndexForTimeRequest {
        time: UnixMicros(7),
        to: FROM,
    };
    assert_eq!(find.decode_response(part), None);
}

#[test]
fn tags_reach_the_other_member_and_its_response_has_to_match_them() {
    let mut read = FilteredLogReadRequest {
        range: range(),
        bytes_max: 7,
    };
    read.range.selection.tags = TagFilter::parse(&["x,y"]).unwrap().map(Arc::new);
    let mut question = read.encode();
    assert_eq!(
        AnyHistoryRequest::decode(question.clone()),
        Some(AnyHistoryRequest::ReadMatches(read.clone()))
    );
    question.tags.push(String::new());
    assert_eq!(AnyHistoryRequest::decode(question), None);
    for (tags, fits) in [(&["w", "x", "y"][..], true), (&["x"], false), (&[], false)] {
        let operation = v1::LoggedOperation {
            index: 3,
            subject: "a".into(),
            tags: tags.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        let part = FilteredLogReadRequest::encode_response(FilteredLogReadResponse {
            operations: vec![operation],
            through: THROUGH,
        });
        assert_eq!(read.decode_response(part).is_some(), fits, "{tags:?}");
    }
}
