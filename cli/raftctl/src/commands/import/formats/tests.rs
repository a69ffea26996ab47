use raftlog_client::Error;
use serde_json::{Value, json};

use super::{super::reader::tests::operations, *};

/// Each event of the lines as `SUBJECT HEADERS TIME DATA`.
fn read(format: Option<ImportFormat>, records: &[&str]) -> Result<(Vec<String>, ImportInputNotes)> {
    let arguments = ImportArgs {
        format,
        ..ImportArgs::default()
    };
    let mut decoder = ImportRecordDecoder::new(&arguments);
    let mut order = ImportStreamOrderChecker::new(&arguments);
    let mut notes = ImportInputNotes::default();
    let mut lines = Vec::new();
    for record in records {
        let mut events = decoder.decode(record.as_bytes(), &mut notes)?;
        events.iter_mut().try_for_each(|event| order.check(event))?;
        for ImportSourceEvent { printed, .. } in events.into_iter().filter(|event| !event.is_internal) {
            let headers: String = printed
                .headers
                .iter()
                .map(|(name, value)| format!("{name}={value};"))
                .collect();
            let time = printed.time.unwrap_or_else(|| "-".to_owned());
            let data = crate::terminal::text::printable(&printed.data);
            lines.push(format!("{} {headers} {time} {data}", printed.subject));
        }
    }
    Ok((lines, notes))
}

#[test]
fn formats_are_recognized_and_keep_subject_type_time_and_data() {
    for (format, record, expected, ignored) in [
        (
            ImportFormat::Kurrentdb,
            r#"{"eventId":"e","eventType":"T","eventNumber":0,"streamId":"s","isJson":true,"data":"{}","id":"http://k",
                "metaData":"{\"$correlationId\":\"c\",\"type\":[1]}","updated":"2026-01-31T12:00:00.1234567Z"}"#,
            "s content-type=application/json;correlation-id=c;id=e;metadata-type=[1];type=T; 2026-01-31T12:00:00.1234567Z {}",
            "eventNumber id",
        ),
        (
            ImportFormat::Kurrentdb,
            r#"{"title":"0@s","content":{"eventStreamId":"s","eventType":"T","data":{"a":1},"metadata":"m"}}"#,
            r#"s metadata=m;type=T; - {"a":1}"#,
            "title",
        ),
        (
            ImportFormat::Kurrentdb,
            r#"{"event":{"streamId":"s","id":"e","revision":"0","type":"T","data_base64":"/w==","created":"2026-01-31T12:00:00Z"}}"#,
            r"s id=e;type=T; 2026-01-31T12:00:00Z \xFF",
            "revision",
        ),
        (
            ImportFormat::MessageDb,
            r#"{"id":"e","stream_name":"s","type":"T","position":0,"data":{"b": 1.10, "a": 123456789012345678901},
                "metadata":{"replyStreamName":"a\nb"},"time":"2026-01-31 12:00:00"}"#,
            r#"s content-type=application/json;id=e;reply-stream-name="a\nb";type=T; 2026-01-31T12:00:00Z {"b": 1.10, "a": 123456789012345678901}"#,
            "position",
        ),
        (
            ImportFormat::Jetstream,
            r#"{"message":{"subject":"s","seq":1,"hdrs":"TkFUUy8xLjANCkFfYjogMQ0KQV9iOiAyOjMNCg0K"}}"#,
            "s a-b=1, 2:3; - null",
            "seq",
        ),
        (
            ImportFormat::Jetstream,
            r#"{"subject":"s","seq":1,"data":"/w==","time":"2026-01-31T12:00:00Z"}"#,
            r"s  2026-01-31T12:00:00Z \xFF",
            "seq",
        ),
        (
            ImportFormat::Jetstream,
            r#"{"Subject":"s","Reply":"","Header":{"Type":["T"]},"Data":"YQ=="}"#,
            "s type=T; - a",
            "Reply",
        ),
        (
            ImportFormat::Jetstream,
            r#"{"Subject":"s","Reply":"$JS.ACK.S.c.1.7.1.1769860800000000001.0","Header":null,"Data":"YQ=="}"#,
            "s  2026-01-31T12:00:00.000000001Z a",
            "",
        ),
        (
            ImportFormat::Jetstream,
            r#"{"Subject":"s","Reply":"$JS.ACK._.hash.S.c.1.7.1.1769860800000000000.0","Data":"YQ=="}"#,
            "s  2026-01-31T12:00:00Z a",
            "",
        ),
        (
            ImportFormat::Kurrentdb,
            r#"{"type":"T","data":"b'\\xff'","metadata":"b'{\"a\": \"\\xc3\\xa4\"}'","content_type":"application/octet-stream",
                "id":"e","stream_name":"s","stream_position":0,"recorded_at":"2026-01-31 12:00:00+00:00"}"#,
            r"s a=ä;content-type=application/octet-stream;id=e;type=T; 2026-01-31T12:00:00+00:00 \xFF",
            "stream_position",
        ),
        (
            ImportFormat::Kurrentdb,
            r#"{"streamId":"s","eventType":"T","data":"a","positionStreamId":"$ce-s","updated":"2026-01-31T12:00:00Z"}"#,
            "s type=T; - a",
            "positionStreamId updated",
        ),
        (
            ImportFormat::Cloudevents,
            r#"{"specversion":"1.0","id":"e","source":"/","type":"T","subject":"s","n":7,"data":"a"}"#,
            r#"s content-type=application/json;id=e;n=7;source=/;specversion=1.0;type=T; - "a""#,
            "",
        ),
        (
            ImportFormat::Raftlog,
            "{\"subject\":\"s\",\"index\":1,\"seq\":1,\"stream_name\":\"x\",\"data\":{\n \"a b\": 1\n}}",
            r#"s  - {"a b":1}"#,
            "seq stream_name",
        ),
    ] {
        for chosen in [None, Some(format)] {
            let (events, notes) = read(chosen, &[record]).unwrap();
            assert_eq!(events, [expected]);
            assert_eq!(Vec::from_iter(notes.formats), [format]);
            assert_eq!(Vec::from_iter(notes.ignored_fields).join(" "), ignored);
        }
    }
}

#[test]
fn feed_gives_its_oldest_event_first_and_a_linked_event_once() {
    let entry = |number: u8, read_in: &str| {
        format!(
            r#"{{"streamId":"s","eventType":"T","eventNumber":{number},"data":"{number}","positionStreamId":"{read_in}"}}"#
        )
    };
    let deletion = r#"{"streamId":"s","eventType":"$streamDeleted"}"#.to_owned();
    let dead_link = r#"{"summary":"$>"}"#.to_owned();
    for entries in [
        vec![deletion, entry(0, "$ce-s"), entry(1, "s"), entry(0, "s")],
        vec![entry(1, "$ce-s"), entry(0, "$ce-s"), dead_link],
    ] {
        let feed = format!(r#"{{"entries":[{}]}}"#, entries.join(","));
        assert_eq!(
            read(None, &[&feed]).unwrap().0,
            ["s type=T; - 0", "s type=T; - 1"]
        );
    }
    for records in [
        [entry(1, "$ce-s"), entry(0, "$ce-s")],
        [entry(0, "s"), entry(0, "s")],
    ] {
        assert!(
            read(None, &[&records[0], &records[1]])
                .unwrap_err()
                .is::<ImportRefusal>()
        );
    }
}

#[test]
fn error_names_the_field() {
    let row = r#"{"stream_name":"s","type":"T","data":null}"#;
    for (record, field) in [
        (r#"{"type":"T","data":"a"}"#, "`stream_name`"),
        (r#"{"stream_name":"s","type":"T"}"#, "`data`"),
        (
            r#"{"stream_name":"s","type":"T","metadata":{"ä":1}}"#,
            "`metadata.ä`",
        ),
        (r#"{"streamId":"s","eventType":"T"}"#, "`data`"),
        (
            r#"{"streamId":"s","eventType":"T","isJson":false,"data":"\ufffd"}"#,
            "`data`",
        ),
        (
            r#"{"streamId":"s","eventType":"T","updated":"today"}"#,
            "`updated`",
        ),
        (r#"{"streamId":"s","eventType":"T","isJson":false}"#, "tryharder"),
        (r#"{"title":"0@s","summary":"T"}"#, "embed=body"),
        (r#"{"entries":[{"title":"0@s","summary":"$>"}]}"#, "embed=body"),
        (r#"{"streamId":"$$s","eventType":"$metadata"}"#, "embed"),
        (
            r#"{"streamId":"s","type":"T","data":"a","metadata":{"0":255}}"#,
            "`metadata`",
        ),
        (
            r#"{"stream_name":"s","stream_position":0,"type":"T","data":"b'a'","metadata":""}"#,
            "Python",
        ),
        (r#"{"stream_name":"s","type":"T","data":"b'{}'"}"#, "Python"),
        (r#"{"Subject":"$KV.b.k","Data":"YQ=="}"#, "reserved"),
        (
            r#"{"Subject":"s","Data":null,"Header":{"Nats-Msg-Size":["3"]}}"#,
            "--headers-only",
        ),
        (
            r#"{"subject":"s","data":"a","headers":{},"omits_schedules":["$schedule/s#"]}"#,
            "--prefix '$schedule/s#'",
        ),
        (r#"{"subject":"s","hdrs":"YQ=="}"#, "`hdrs`"),
        (r#"{"subject":"s","hdrs":"","data":"?"}"#, "`data`"),
        (r#"{"specversion":"1.0","id":"e","type":"T"}"#, "`source`"),
    ] {
        let error = format!("{:#}", read(None, &[row, record]).unwrap_err());
        assert!(error.contains(field), "{record}: {error}");
    }
}

#[test]
fn word_is_not_taken_for_base64() {
    let line = r#"{"subject":"s","seq":1,"data":"paid","time":"2026-01-31T12:00:00Z"}"#;
    assert!(read(None, &[line]).unwrap_err().to_string().contains("--format"));
    assert!(read(Some(ImportFormat::Raftlog), &[line]).unwrap().0[0].ends_with(" paid"));
}

/// The lines that an import takes of these records.
fn taken(records: &[Value], arguments: &ImportArgs) -> Result<Vec<u64>, Error> {
    let input: String = records.iter().map(|record| format!("{record}\n")).collect();
    Ok(operations(&input, arguments)?.iter().map(|it| it.line).collect())
}

fn assert_refused(records: &[Value], expected: &str) {
    let error = taken(records, &ImportArgs::default()).unwrap_err().to_string();
    assert!(error.contains(expected), "{error}");
}

fn allowing_gaps() -> ImportArgs {
    ImportArgs {
        allow_gaps: true,
        ..ImportArgs::default()
    }
}

fn event(stream: &str, number: u64) -> Value {
    json!({"streamId": stream, "eventType": "T", "eventNumber": number, "data": "a", "updated": "2020-01-01T00:00:00Z"})
}

fn link(feed: &str, position: u64, mut event: Value) -> Value {
    event["positionStreamId"] = feed.into();
    event["positionEventNumber"] = position.into();
    event
}

fn page(feed: &str, oldest_first: &[Value]) -> Value {
    json!({"streamId": feed, "entries": oldest_first.iter().rev().collect::<Vec<_>>()})
}

#[test]
fn missing_events_and_pages_are_refused() {
    let category = |position: u64| {
        page(
            "$ce-s",
            &[link("$ce-s", position, event(&format!("s-{position}"), 0))],
        )
    };
    let row = |position: u64| json!({"stream_name": "s", "type": "T", "data": {}, "position": position});
    let mut first_of_many = page("s", &[event("s", 0)]);
    first_of_many["headOfStream"] = false.into();
    for records in [
        vec![event("s", 0), event("s", 1), event("s", 4)],
        vec![link("$ce-s", 0, event("s", 0)), link("$ce-s", 1, event("s", 2))],
        vec![category(0), category(2)],
        vec![row(0), row(2)],
        vec![first_of_many.clone()],
    ] {
        assert_refused(&records, "--allow-gaps");
        assert_eq!(taken(&records, &allowing_gaps()).unwrap().len(), records.len());
    }
    assert_refused(&[category(1), category(0)], "oldest first");
    let dead_link = json!({"title": "0@s-1", "summary": "$>"});
    assert_refused(std::slice::from_ref(&dead_link), "embed");

    let after_dead_link = page("$ce-s", &[dead_link, link("$ce-s", 2, event("t", 0))]);
    let system_event = json!({"streamId": "s", "eventType": "$>", "eventNumber": 1});
    for records in [
        vec![category(0), after_dead_link],
        vec![link("$et-T", 0, event("s", 0)), link("$et-T", 1, event("s", 5))],
        vec![event("s", 0), system_event, event("s", 2)],
        vec![first_of_many, page("s", &[event("s", 1)])],
    ] {
        assert_eq!(taken(&records, &ImportArgs::default()).unwrap().len(), 2);
    }
}

#[test]
fn deleted_events_are_left_out() {
    let metadata = |version: u64, data: Value| json!({"streamId": "$$s", "eventType": "$metadata", "eventNumber": version, "data": data.to_string()});
    let deleted = || metadata(0, json!({"$tb": i64::MAX}));
    let tombstone = json!({"streamId": "s", "eventType": "$streamDeleted", "eventNumber": i64::MAX});
    let of_python =
        json!({"stream_name": "$$s", "type": "$metadata", "stream_position": 0, "data": "b'{\"$tb\": 1}'"});
    for (later, expected) in [
        (vec![tombstone], vec![1]),
        (vec![deleted()], vec![1]),
        (vec![deleted(), event("s", 4)], vec![1, 6]),
        (
            vec![
                deleted(),
                event("s", 4),
                metadata(1, json!({"$tb": 4})),
                deleted(),
            ],
            vec![1, 6],
        ),
        (vec![metadata(0, json!({"$tb": 2}))], vec![1, 3, 4]),
        (
            vec![metadata(0, json!({"$maxCount": 2})), event("s", 4)],
            vec![1, 4, 6],
        ),
        (vec![metadata(0, json!({"$maxAge": 60}))], vec![1]),
        (vec![of_python], vec![1, 3, 4]),
    ] {
        // A scavenge has removed number 1.
        let records = [
            vec![event("other", 0), event("s", 0), event("s", 2), event("s", 3)],
            later,
        ]
        .concat();
        assert_eq!(
            taken(&records, &ImportArgs::default()),
            Ok(expected),
            "{records:?}"
        );
    }
    let lifted = [
        event("s", 0),
        metadata(0, json!({"$tb": 1})),
        metadata(1, json!({"$acl": {}})),
    ];
    assert_eq!(taken(&lifted, &ImportArgs::default()), Ok(vec![1]));
}

#[test]
fn dump_of_nats_has_to_be_whole_and_in_order() {
    let message = |sequence: u64, delivery: u64| {
        let reply = format!("$JS.ACK.S.c.1.{sequence}.{delivery}.1769860800000000000.0");
        json!({"Subject": format!("s.{sequence}"), "Reply": reply, "Data": "YQ=="})
    };
    let by_name = [1, 10, 2].map(|number| message(number, number));
    assert_refused(&by_name, "sort -n");
    let heartbeat = json!({"Subject": "_INBOX.a", "Header": {"Status": ["100"]}, "Data": null});
    assert_eq!(
        taken(&[heartbeat, message(1, 1)], &ImportArgs::default()),
        Ok(vec![2])
    );
    assert!(taken(&by_name, &allowing_gaps()).is_err());
    assert_refused(&[message(1, 1), message(1, 1)], "each once");
    assert_refused(&[message(1, 1), message(3, 3)], "--allow-gaps");
    assert_eq!(
        taken(&[message(1, 1), message(9, 2)], &ImportArgs::default()),
        Ok(vec![1, 2])
    );
    assert_refused(
        &vec![json!({"Subject": "s", "Reply": "", "Data": "YQ=="}); 10],
        "--allow-reordering",
    );
}

#[test]
fn cloud_event_counts_once_by_source_and_id() {
    let with = |name: &str, value: &str| {
        let mut event = json!({"specversion": "1.0", "id": "e", "source": "/", "type": "T", "data": 1});
        event[name] = value.into();
        event
    };
    let records = [
        with("id", "e"),
        with("source", "/other"),
        with("id", "e"),
        with("knativeerrordest", "a"),
        with("knativeerrordest", "b"),
        with("knativeerrordest", "a"),
    ];
    assert_eq!(taken(&records, &ImportArgs::default()), Ok(vec![1, 2, 4, 5]));
    for name in ["data", "subject"] {
        assert_refused(&[with("id", "e"), with(name, "other")], "same `source` and `id`");
    }
}

fn allowing_reordering() -> ImportArgs {
    ImportArgs {
        allow_reordering: true,
        ..ImportArgs::default()
    }
}

#[test]
fn dump_of_nats_has_to_reach_the_end_of_its_stream() {
    let message = |sequence: u64, pending: u64| {
        let reply = format!("$JS.ACK.S.c.1.{sequence}.{sequence}.1769860800000000000.{pending}");
        json!({"Subject": "s", "Reply": reply, "Data": "YQ=="})
    };
    let all = [message(1, 2), message(2, 1), message(3, 0)];
    assert_eq!(taken(&all, &ImportArgs::default()), Ok(vec![1, 2, 3]));
    assert_refused(&all[..2], "1 more messages");
    assert_eq!(taken(&all[..2], &allowing_gaps()), Ok(vec![1, 2]));
}

#[test]
fn pages_of_the_http_api_have_to_follow_each_other_up_to_the_last() {
    let operation = |index: u64| json!({"index": index, "subject": "s", "headers": {}, "data": "a"});
    let page = |index: u64, next: Option<u64>| json!({"operations": [operation(index)], "next": next});
    let [first, second, last] = [page(1, Some(4)), page(4, Some(9)), page(9, None)];
    for whole in [
        vec![first.clone(), second.clone(), last.clone()],
        vec![first.clone(), operation(4), operation(9)],
    ] {
        assert_eq!(taken(&whole, &ImportArgs::default()), Ok(vec![1, 2, 3]));
    }
    let rest_has_expired = [first.clone(), json!({"operations": [], "next": null})];
    assert_eq!(taken(&rest_has_expired, &ImportArgs::default()), Ok(vec![1]));
    for part in [[first.clone(), last], [first, second]] {
        assert_refused(&part, "--allow-gaps");
        assert_eq!(taken(&part, &allowing_gaps()), Ok(vec![1, 2]));
    }
}

#[test]
fn positions_in_the_whole_store_must_not_go_back() {
    let message = |seq: u64| json!({"subject": format!("s.{seq}"), "seq": seq, "hdrs": "", "data": "YQ=="});
    let row = |global: u64| json!({"stream_name": format!("s-{global}"), "type": "T", "position": 0, "global_position": global, "data": "{}"});
    for records in [[1, 10, 2].map(message), [1, 10, 2].map(row)] {
        assert_eq!(taken(&records[..2], &ImportArgs::default()), Ok(vec![1, 2]));
        assert_refused(&records, "--allow-reordering");
        assert_eq!(taken(&records, &allowing_reordering()), Ok(vec![1, 2, 3]));
    }
}

#[test]
fn times_of_a_subject_must_not_go_back_where_nothing_else_shows_the_order() {
    let time = |day: u8| format!("2026-01-0{day}T00:00:00Z");
    let line = |subject: &str, day: u8| json!({"subject": subject, "time": time(day), "data": "a"});
    let cloud_event = |day: u8| json!({"specversion": "1.0", "id": day.to_string(), "source": "/", "type": "T", "subject": "s", "time": time(day)});
    let dead_letter =
        |day: u8| json!({"subject": "s", "time": time(day), "attempts": 1, "operation": "YQ=="});
    for records in [
        [3, 2, 1].map(|day| line("s", day)).to_vec(),
        [1, 2, 3, 2, 3, 4].map(|day| line("s", day)).to_vec(),
        [2, 1].map(cloud_event).to_vec(),
    ] {
        assert_refused(&records, "--allow-reordering");
        assert_eq!(
            taken(&records, &allowing_reordering()).unwrap().len(),
            records.len()
        );
    }
    for records in [
        vec![line("s", 2), line("t", 1)],
        vec![line("s", 1), line("s", 1)],
        vec![line("", 2), line("", 1)],
        [2, 1].map(dead_letter).to_vec(),
        [1, 2, 1].map(cloud_event).to_vec(),
    ] {
        assert_eq!(
            taken(&records, &ImportArgs::default()),
            Ok(vec![1, 2]),
            "{records:?}"
        );
    }
}
