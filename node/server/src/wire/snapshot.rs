//! Snapshots between members. [`crate::peers::header`] has already checked the cluster and the members in the headers.

use raftlog_core::{
    HistoryOffer, InstallSnapshot, InstallSnapshotResponse, InstallSnapshotStatus, RetainedHistoryStart,
    SnapshotId, SnapshotPart,
};
use raftlog_model::feature::FeatureLevel;
use raftlog_model::ids::{ClusterId, LogIndex, MemberId, OperationIndex, Term};
use raftlog_proto::v1;
use raftlog_proto::v1::install_snapshot_request::Part;
use raftlog_proto::v1::install_snapshot_response::{Answer, Installed, Refused};
use raftlog_replicate_log::{parent_from_wire, parent_to_wire};
use raftlog_storage::snapshots::{
    DATA_BYTES_MAX, METADATA_BYTES_MAX, SnapshotChecksum, StoredSnapshotManifest,
};

use super::member::{configuration_from_wire, configuration_to_wire};
use super::raft::term;
use super::{MalformedMessageError, header};

/// Maximum bytes of data in a message.
const PART_BYTES_MAX: usize = 1 << 20;
/// Maximum length of the reason in a rejection.
const REASON_BYTES_MAX: usize = 1 << 10;

/// The request for an [`InstallSnapshot`].
pub(crate) fn install_snapshot_to_wire(
    cluster: ClusterId,
    message: InstallSnapshot,
) -> v1::InstallSnapshotRequest {
    let part = match message.part {
        SnapshotPart::Offer(manifest) => Part::Offer(manifest_to_wire(manifest)),
        SnapshotPart::Data { id, offset, data } => Part::Data(v1::SnapshotPart {
            last_log_index: id.index.0,
            crc: id.crc,
            offset,
            data,
        }),
    };
    v1::InstallSnapshotRequest {
        header: Some(header(cluster, message.from, message.to)),
        term: message.term.0,
        part: Some(part),
        history: message.history.as_deref().map(history_to_wire),
    }
}

/// The message in a request.
pub(crate) fn install_snapshot_from_wire(
    from: MemberId,
    to: MemberId,
    request: v1::InstallSnapshotRequest,
) -> Result<InstallSnapshot, MalformedMessageError> {
    let term = term(request.term)?;
    let part = match request.part.ok_or(MalformedMessageError("part"))? {
        Part::Offer(offer) => SnapshotPart::Offer(manifest_from_wire(offer, term)?),
        Part::Data(data) => {
            if data.data.is_empty() || data.data.len() > PART_BYTES_MAX {
                return Err(MalformedMessageError("data: length"));
            }
            SnapshotPart::Data {
                id: id(data.last_log_index, data.crc)?,
                offset: data.offset,
                data: data.data,
            }
        }
    };
    let history = request.history.map(history_from_wire).transpose()?;
    Ok(InstallSnapshot {
        from,
        to,
        term,
        part,
        history,
    })
}

fn history_to_wire(offer: &HistoryOffer) -> v1::HistoryOffer {
    v1::HistoryOffer {
        after_log_index: offer.start.entry.0,
        after: Some(offer.start.position.into()),
        configuration: Some(configuration_to_wire(&offer.configuration)),
        parent: offer.parent.map(parent_to_wire),
        executed_by_parent: offer.executed_by_parent.0,
        feature_level: offer.feature_level.get().into(),
    }
}

fn history_from_wire(offer: v1::HistoryOffer) -> Result<Box<HistoryOffer>, MalformedMessageError> {
    Ok(Box::new(HistoryOffer {
        start: RetainedHistoryStart {
            entry: LogIndex(offer.after_log_index),
            position: offer.after.ok_or(MalformedMessageError("history: after"))?.into(),
        },
        configuration: configuration_from_wire(
            offer
                .configuration
                .ok_or(MalformedMessageError("history: configuration"))?,
        )?,
        parent: offer.parent.and_then(parent_from_wire),
        executed_by_parent: OperationIndex(offer.executed_by_parent),
        feature_level: FeatureLevel::new(offer.feature_level.try_into().unwrap_or(u8::MAX))
            .unwrap_or_default(),
    }))
}

pub(crate) fn manifest_to_wire(manifest: StoredSnapshotManifest) -> v1::SnapshotManifest {
    v1::SnapshotManifest {
        last_log_index: manifest.index.0,
        last_log_term: manifest.term.0,
        metadata: manifest.metadata,
        bytes: manifest.checksum.bytes,
        crc: manifest.checksum.crc,
    }
}

fn manifest_from_wire(
    offer: v1::SnapshotManifest,
    term: Term,
) -> Result<StoredSnapshotManifest, MalformedMessageError> {
    // The leader has no snapshot.
    if offer == v1::SnapshotManifest::default() {
        return Ok(StoredSnapshotManifest {
            index: LogIndex(0),
            term: Term(0),
            metadata: offer.metadata,
            checksum: SnapshotChecksum::default(),
        });
    }
    if offer.last_log_index == 0 {
        return Err(MalformedMessageError("last_log_index"));
    }
    if offer.last_log_term == 0 || offer.last_log_term > term.0 {
        return Err(MalformedMessageError("last_log_term"));
    }
    if offer.metadata.len() > METADATA_BYTES_MAX {
        return Err(MalformedMessageError("metadata: length"));
    }
    if offer.bytes == 0 || offer.bytes > DATA_BYTES_MAX {
        return Err(MalformedMessageError("bytes"));
    }
    Ok(StoredSnapshotManifest {
        index: LogIndex(offer.last_log_index),
        term: Term(offer.last_log_term),
        metadata: offer.metadata,
        checksum: SnapshotChecksum {
            bytes: offer.bytes,
            crc: offer.crc,
        },
    })
}

pub(crate) fn snapshot_response_to_wire(
    cluster: ClusterId,
    response: InstallSnapshotResponse,
) -> v1::InstallSnapshotResponse {
    let status = match response.status {
        InstallSnapshotStatus::ResumeAt(offset) => Answer::GoOnAt(offset),
        InstallSnapshotStatus::Received(bytes) => Answer::Received(bytes),
        InstallSnapshotStatus::Installed => Answer::Installed(Installed {}),
        InstallSnapshotStatus::Rejected(why) => Answer::Refused(Refused { why }),
    };
    v1::InstallSnapshotResponse {
        header: Some(header(cluster, response.from, response.to)),
        term: response.term.0,
        last_log_index: response.id.index.0,
        crc: response.id.crc,
        answer: Some(status),
    }
}

pub(crate) fn snapshot_response_from_wire(
    from: MemberId,
    to: MemberId,
    response: v1::InstallSnapshotResponse,
) -> Result<InstallSnapshotResponse, MalformedMessageError> {
    let status = match response.answer.ok_or(MalformedMessageError("answer"))? {
        Answer::GoOnAt(offset) => InstallSnapshotStatus::ResumeAt(offset),
        Answer::Received(bytes) => InstallSnapshotStatus::Received(bytes),
        Answer::Installed(Installed {}) => InstallSnapshotStatus::Installed,
        Answer::Refused(Refused { why }) if why.len() <= REASON_BYTES_MAX => {
            InstallSnapshotStatus::Rejected(why)
        }
        Answer::Refused(_) => return Err(MalformedMessageError("why: length")),
    };
    Ok(InstallSnapshotResponse {
        from,
        to,
        term: Term(response.term),
        id: id(response.last_log_index, response.crc)?,
        status,
    })
}

/// The snapshot that a caller downloads, and the first offset.
pub(crate) fn download_from_wire(
    request: &v1::DownloadSnapshotRequest,
) -> Result<(SnapshotId, u64), MalformedMessageError> {
    Ok((id(request.last_log_index, request.crc)?, request.offset))
}

fn id(index: u64, crc: u32) -> Result<SnapshotId, MalformedMessageError> {
    if index == 0 {
        return Err(MalformedMessageError("last_log_index"));
    }
    Ok(SnapshotId {
        index: LogIndex(index),
        crc,
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;

    const TERM: u64 = 9;

    fn ids() -> (ClusterId, MemberId, MemberId) {
        (
            ClusterId::new(3).unwrap(),
            MemberId::new(1).unwrap(),
            MemberId::new(2).unwrap(),
        )
    }

    fn manifest() -> StoredSnapshotManifest {
        StoredSnapshotManifest {
            index: LogIndex(7),
            term: Term(TERM),
            metadata: Bytes::from_static(b"m"),
            checksum: SnapshotChecksum { bytes: 5, crc: 11 },
        }
    }

    #[test]
    fn requests_round_trip() {
        let (cluster, from, to) = ids();
        let id = SnapshotId::of(&manifest());
        let data = Bytes::from_static(b"data");
        let data = SnapshotPart::Data { id, offset: 3, data };
        for part in [SnapshotPart::Offer(manifest()), data] {
            let term = Term(TERM);
            let message = InstallSnapshot {
                history: None,
                from,
                to,
                term,
                part,
            };
            let bytes = install_snapshot_to_wire(cluster, message.clone()).encode_to_vec();
            let wire = v1::InstallSnapshotRequest::decode(bytes.as_slice()).unwrap();
            assert_eq!(install_snapshot_from_wire(from, to, wire), Ok(message));
        }
    }

    #[test]
    fn responses_round_trip() {
        let (cluster, from, to) = ids();
        for status in [
            InstallSnapshotStatus::ResumeAt(0),
            InstallSnapshotStatus::Received(0),
            InstallSnapshotStatus::Installed,
            InstallSnapshotStatus::Rejected("why".into()),
        ] {
            let term = TERM;
            let id = SnapshotId::of(&manifest());
            let response = InstallSnapshotResponse {
                from,
                to,
                term: Term(term),
                id,
                status,
            };
            let bytes = snapshot_response_to_wire(cluster, response.clone()).encode_to_vec();
            let wire = v1::InstallSnapshotResponse::decode(bytes.as_slice()).unwrap();
            assert_eq!(snapshot_response_from_wire(from, to, wire), Ok(response));
        }
    }

    #[test]
    fn malformed_requests_are_refused() {
        let (cluster, from, to) = ids();
        let term = Term(TERM);
        let wire = |part| {
            install_snapshot_to_wire(
                cluster,
                InstallSnapshot {
                    history: None,
                    from,
                    to,
                    term,
                    part,
                },
            )
        };
        let offer = |change: fn(&mut StoredSnapshotManifest)| {
            let mut manifest = manifest();
            change(&mut manifest);
            wire(SnapshotPart::Offer(manifest))
        };
        let data = |length: usize, index: u64| {
            wire(SnapshotPart::Data {
                id: SnapshotId {
                    index: LogIndex(index),
                    crc: 0,
                },
                offset: 0,
                data: vec![1; length].into(),
            })
        };
        let none = v1::InstallSnapshotRequest {
            part: None,
            ..data(1, 1)
        };
        let no_term = v1::InstallSnapshotRequest {
            term: 0,
            ..data(1, 1)
        };
        for (request, field) in [
            (none, "part"),
            (no_term, "term"),
            (offer(|manifest| manifest.index = LogIndex(0)), "last_log_index"),
            (offer(|manifest| manifest.term = Term(0)), "last_log_term"),
            (offer(|manifest| manifest.term = Term(TERM + 1)), "last_log_term"),
            (
                offer(|manifest| manifest.metadata = vec![0; METADATA_BYTES_MAX + 1].into()),
                "metadata",
            ),
            (offer(|manifest| manifest.checksum.bytes = 0), "bytes"),
            (offer(|manifest| manifest.checksum.bytes = u64::MAX), "bytes"),
            (data(0, 1), "data: length"),
            (data(PART_BYTES_MAX + 1, 1), "data: length"),
            (data(1, 0), "last_log_index"),
        ] {
            let error = install_snapshot_from_wire(from, to, request)
                .unwrap_err()
                .to_string();
            assert!(error.contains(field), "{error} should name {field}");
        }
        assert!(install_snapshot_from_wire(from, to, data(PART_BYTES_MAX, 1)).is_ok());
    }

    proptest! {
        #[test]
        fn changed_requests_never_panic(changes in crate::wire::changes::few()) {
            let (cluster, from, to) = ids();
            let data = SnapshotPart::Data { id: SnapshotId::of(&manifest()), offset: 8, data: vec![1; 8].into() };
            for part in [SnapshotPart::Offer(manifest()), data] {
                let request = install_snapshot_to_wire(cluster, InstallSnapshot {history: None, from, to, term: Term(TERM), part });
                if let Some(request) = crate::wire::changes::apply(&request, &changes) {
                    let _ = install_snapshot_from_wire(from, to, request);
                }
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let (_, from, to) = ids();
            if let Ok(request) = v1::InstallSnapshotRequest::decode(bytes.as_slice()) {
                let _ = install_snapshot_from_wire(from, to, request);
            }
            if let Ok(response) = v1::InstallSnapshotResponse::decode(bytes.as_slice()) {
                let _ = snapshot_response_from_wire(from, to, response);
            }
        }
    }
}
