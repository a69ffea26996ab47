//! Anybody can set any tag, so a limited client's filters and conditions stay within its prefixes.

use std::time::SystemTime;

use processes::address::ServiceAddress;
use processes::certificates::TestCertificates;
use processes::events::{read, request, submission};
use raftlog_proto::v1::operation_log_client::OperationLogClient;
use raftlog_proto::v1::{Condition, ReadManyRequest, ReadRequest};
use raftlog_proto::{TAGS_HEADER, reason};
use tonic::Code;

use super::{append, channel};

fn texts(words: &str) -> Vec<String> {
    words.split_whitespace().map(str::to_owned).collect()
}

pub(super) async fn stay_within_prefixes(at: ServiceAddress, certificates: &TestCertificates) {
    let [acme, globex] = ["acme", "globex"].map(|name| certificates.client(name, SystemTime::now()));
    let tagged = |subject, condition: Option<Condition>| {
        let mut tagged = submission(&[(subject, "enrolled")], &[]);
        tagged.operations[0]
            .headers
            .insert(TAGS_HEADER.to_owned(), "course:1".to_owned());
        tagged.conditions.extend(condition);
        tagged
    };
    let foreign = append(at, &globex, request([tagged("globex/tagged", None)])).await;
    let foreign = foreign.unwrap()[0].first_index;

    let condition = |subjects, prefixes, tags| Condition {
        subjects: texts(subjects),
        prefixes: texts(prefixes),
        tags: texts(tags),
        ..Condition::default()
    };
    let all = Condition {
        all: true,
        ..Condition::default()
    };
    let (conditions, expected): (Vec<_>, Vec<_>) = [
        (condition("", "acme/", "course:1"), ""),
        (condition("", "acme/", "course:1"), reason::CONDITION_FAILED),
        (condition("", "", "course:1"), reason::FORBIDDEN),
        (condition("globex/tagged", "acme/", "course:1"), reason::FORBIDDEN),
        (condition("acme/none globex/tagged", "", ""), reason::FORBIDDEN),
        (condition("", "acme", ""), reason::FORBIDDEN),
        (condition("", "$schedule/", ""), reason::FORBIDDEN),
        (all, reason::FORBIDDEN),
    ]
    .into_iter()
    .map(|(condition, reason)| (tagged("acme/tagged", Some(condition)), reason))
    .unzip();
    let outcomes = append(at, &acme, request(conditions)).await.unwrap();
    assert_eq!(
        outcomes.iter().map(|it| &it.error_reason).collect::<Vec<_>>(),
        expected
    );

    // A conflict names an operation, so the permission to submit everything is not enough.
    let producer = certificates.client("producer", SystemTime::now());
    let conditions = [
        condition("", "globex/", ""),
        condition("", "", "course:1"),
        condition("new", "", ""),
    ];
    let of_producer = append(at, &producer, request(conditions.map(|it| tagged("", Some(it)))))
        .await
        .unwrap();
    assert_eq!(
        of_producer.iter().map(|it| &it.error_reason).collect::<Vec<_>>(),
        [reason::FORBIDDEN, reason::FORBIDDEN, ""]
    );

    let mut log = OperationLogClient::new(channel(at, &acme).await);
    let by_tag = |prefixes| ReadRequest {
        subject_prefixes: texts(prefixes),
        tags: texts("course:1"),
        ..ReadRequest::default()
    };
    let (own, _) = read(&mut log, by_tag("acme/")).await.unwrap();
    assert_eq!(
        own.iter().map(|it| it.index).collect::<Vec<_>>(),
        [outcomes[0].first_index]
    );
    let of_one_index = ReadRequest {
        from_index: foreign,
        to_index: foreign,
        ..by_tag("")
    };
    let reads = vec![by_tag(""), by_tag("acme/ globex/"), of_one_index];
    for forbidden in reads.clone() {
        assert_eq!(
            read(&mut log, forbidden).await.unwrap_err().code(),
            Code::PermissionDenied
        );
    }
    let outcomes = log
        .read_many(ReadManyRequest { reads })
        .await
        .unwrap()
        .into_inner()
        .outcomes;
    assert_eq!(
        outcomes.iter().map(|it| Code::from(it.code)).collect::<Vec<_>>(),
        [Code::PermissionDenied; 3]
    );
}
