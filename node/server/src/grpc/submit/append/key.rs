//! The hashes that stand for idempotency keys. Logs and snapshots store them, so the formulas must not change.

use raftlog_access::CallerIdentity;
use raftlog_model::submission::{IdempotencyDigest, IdempotencyKeyFingerprint, SubmissionOperations};
use ring::digest::{Context, SHA256};

/// The scope of a client's keys: the text that stands for it as the owner of sessions, which covers all its names.
pub(super) fn scope(identity: Option<&CallerIdentity>) -> String {
    // No client can have this scope, because an owner is empty or has 22 characters.
    let member = || "member".to_owned();
    identity.map_or_else(String::new, |identity| identity.as_owner().unwrap_or_else(member))
}

/// The stamp of a submission with this key.
pub(super) fn stamp(scope: &str, key: &str, operations: &SubmissionOperations) -> IdempotencyKeyFingerprint {
    IdempotencyKeyFingerprint {
        key: digest(&[
            &(scope.len() as u64).to_le_bytes(),
            scope.as_bytes(),
            key.as_bytes(),
        ]),
        content: content(operations),
    }
}

/// The hash of data, subjects and headers.
pub(super) fn content(operations: &SubmissionOperations) -> IdempotencyDigest {
    // The data of a plain operation could equal the encoding of other operations.
    digest(&[&[operations.is_plain().into()], operations.as_bytes()])
}

/// The first 128 bits of SHA-256.
fn digest(parts: &[&[u8]]) -> IdempotencyDigest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    let hash = context.finish();
    let (words, _) = hash.as_ref().as_chunks();
    IdempotencyDigest([words[0], words[1]].map(u64::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raftlog_model::attributes::EncodedSubjectAndHeaders;

    use super::*;

    fn operation(subject: &str, data: &[u8]) -> SubmissionOperations {
        SubmissionOperations::new(&[(
            EncodedSubjectAndHeaders::new(subject, []).unwrap(),
            Bytes::copy_from_slice(data),
        )])
        .unwrap()
    }

    #[test]
    fn formulas_are_fixed_and_unambiguous() {
        let with_subject = operation("s", b"x");
        let first = stamp("a", "bc", &with_subject);
        assert_eq!(
            (first.key.0, first.content.0),
            (
                [0x326a_c35b_04c7_a522, 0x6d94_e7f4_3f06_4fe6],
                [0x7778_93c5_f46b_f7e6, 0xcbc5_65ec_8023_69e2]
            )
        );
        assert_ne!(stamp("ab", "c", &with_subject).key, first.key);
        let plain = operation("", with_subject.as_bytes());
        assert_ne!(stamp("a", "bc", &plain).content, first.content);
    }

    #[test]
    fn only_anonymous_clients_share_a_scope() {
        let account = CallerIdentity::ServiceAccount("member".to_owned());
        assert_eq!(scope(None), scope(Some(&CallerIdentity::Anonymous)));
        let [anonymous, member, account] = [None, Some(&CallerIdentity::Member), Some(&account)].map(scope);
        assert!(anonymous != member && member != account && account != anonymous);
    }
}
