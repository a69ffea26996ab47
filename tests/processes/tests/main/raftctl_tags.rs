//! Tags in raftctl: appends, conditions, reads, and their way through an export and an import.

use processes::cluster::{TestCluster, TestClusterConfig};
use processes::released::ReleasedBinaries;
use serde_json::{Value, json};

use crate::raftctl_subjects::{object, run, words};

async fn start() -> TestCluster {
    TestCluster::start(TestClusterConfig::quick().of(1)).await
}

#[test_support::test]
async fn raftctl_appends_guards_and_reads_by_tags() {
    let cluster = start().await;
    let first = object(&cluster, "submit --subject o/1 --tag b --tag a 1").await;
    assert_eq!(first["tags"], json!(["a", "b"]));
    run(&cluster, "submit --tag a -", "2\n3\n").await.expect(0, &[]);
    run(&cluster, "submit --subject o/2 --tag c\u{202e} --file -", "4")
        .await
        .expect(0, &[]);
    let last = object(&cluster, "submit --subject p 5").await;
    assert_eq!(object(&cluster, "get 1").await["tags"], first["tags"]);
    assert_eq!(object(&cluster, "get 5").await.get("tags"), None);
    let table = words(&cluster, "watch --tags c\u{202e}").await;
    assert!(
        table.contains("TAGS") && table.contains(r"c\xE2\x80\xAE"),
        "{table}"
    );

    let until = format!("--until {}", last["time"].as_str().unwrap());
    let resumed = format!(
        "--tags a --resume-file {}",
        cluster.directory().join("position").display()
    );
    for (options, expected) in [
        ("--tags a --searched-through", "1 2 3 5"),
        ("--tags a,b --tags c\u{202e}", "1 4"),
        ("--tags a --prefix o/", "1"),
        ("--tags a --last 1", "3"),
        ("--tags a --follow --limit 2", "1 2"),
        (&until, "1 2 3 4"),
        (&format!("{until} --last 2"), "3 4"),
        ("--until 1d", ""),
        ("--until 1d --last 1", ""),
        (&resumed, "1 2 3"),
        (&resumed, ""),
    ] {
        assert_eq!(
            words(&cluster, &format!("watch -o raw {options}")).await,
            expected,
            "{options}"
        );
    }

    let too_many = |flag: &str, count: usize| {
        (0..count)
            .map(|it| format!("{flag}={it}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    for (line, code, word) in [
        ("submit --unchanged-tags a --unchanged-since 2 x", 5, "index 3"),
        ("submit --unchanged-prefix o/ --unchanged-since 1 x", 5, "o/2"),
        (
            "submit --subject new --unchanged-subject p --unchanged-since 4 x",
            5,
            "p has changed",
        ),
        ("submit --unchanged-all --unchanged-since 4 x", 5, "index 5"),
        ("submit --unchanged-tags a x", 2, "--unchanged-since"),
        ("submit --tag a,b x", 2, "commas"),
        (&format!("submit {} x", too_many("--tag", 33)), 2, "too many tags"),
        ("submit --header $tags=a x", 3, "reserved"),
        ("watch --tags a,", 2, "a tag has"),
        (
            &format!("watch {}", too_many("--tags", 65)),
            2,
            "too many alternatives",
        ),
        ("watch --until 1d --follow", 2, "--follow"),
        ("watch --since 1h --until 1d", 2, "range is empty"),
    ] {
        run(&cluster, line, "").await.expect(code, &[word]);
    }
    let guarded =
        "submit -o raw --subject p --tag a --unchanged-tags a --unchanged-prefix o/ --unchanged-since 1 6";
    assert_eq!(words(&cluster, guarded).await, "6");
    assert_eq!(words(&cluster, &format!("watch -o raw {resumed}")).await, "6");
}

#[test_support::test]
async fn tags_pass_through_an_export_and_are_never_dropped_by_an_import() {
    let old_options = TestClusterConfig::quick().of(1);
    let released = ReleasedBinaries::unpack();
    let (source, target, old) = tokio::join!(
        Box::pin(start()),
        Box::pin(start()),
        Box::pin(released.start(old_options))
    );
    words(
        &source,
        "submit --subject o/1 --header type=T --header list=a,b plain",
    )
    .await;
    words(&source, "submit --subject o/1 --tag a --tag b tagged").await;
    words(
        &source,
        "schedule set --subject o/1 --name n --after 1d --header type=U --tag a due",
    )
    .await;
    let export = async |filter: &str| {
        run(&source, &format!("watch -o json{filter}"), "")
            .await
            .expect(0, &[])
            .text()
    };
    let all = export("").await;

    for (cluster, line, input, word) in [
        (&old, "import - --skip-schedules", &all, "feature-level raise"),
        (
            &target,
            "import - --tag-from list",
            &all,
            "'list:a,b' cannot be a tag",
        ),
        (&target, "import -", &export(" --tags a").await, "without --tags"),
    ] {
        let refused = run(cluster, line, input).await;
        assert!(
            refused.code != 0 && refused.stderr.concat().contains(word),
            "{:?}",
            refused.stderr
        );
        assert_eq!(words(cluster, "watch -o raw").await, "");
    }
    assert!(!export(" --tags b").await.contains("omits_schedules"));

    run(&target, "import - --tag-from type", &all)
        .await
        .expect(0, &["2 operations imported"]);
    run(&target, "import -", &all)
        .await
        .expect(0, &["2 already imported"]);
    let copies = run(&target, "watch -o json", "").await.expect(0, &[]).text();
    let tags = |line: &str| serde_json::from_str::<Value>(line).unwrap()["tags"].take();
    let expected = json!([["type:T"], ["a", "b"], ["a", "type:U"]]);
    assert_eq!(copies.lines().map(tags).collect::<Value>(), expected);
}
