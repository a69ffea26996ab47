use super::*;

/// Each event of the lines as `SUBJECT HEADERS TIME DATA`.
fn read(format: Option<ImportFormat>, records: &[&str]) -> Result<(Vec<String>, ImportInputNotes)> {
    let mut decoder = ImportRecordDecoder::new(format);
    let mut notes = ImportInputNotes::default();
    let mut lines = Vec::new();
    for record in records {
        let events = decoder.decode(record.as_bytes(), &mut notes)?;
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
                .is::<ImportStreamOrderError>()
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
