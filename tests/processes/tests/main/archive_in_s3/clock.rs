//! The clock of a running archiver jumps.

use std::fs;

use test_support::requirements;

use super::{URL, json, restore, start, submit, wait_for};

#[test_support::test(ObjectStore)]
async fn jumps_of_the_clock_leave_a_complete_archive() {
    let library = requirements::faketime();
    let (cluster, s3) = start().await;
    let clock = cluster.directory().join("clock").display().to_string();
    let set_clock = |offset: &str| {
        let aside = format!("{clock}.new");
        fs::write(&aside, offset).expect("it can be written");
        fs::rename(aside, &clock).expect("it can be renamed");
    };
    set_clock("+0");
    let variables = [
        ("LD_PRELOAD", &library[..]),
        ("FAKETIME_TIMESTAMP_FILE", &clock),
        ("FAKETIME_NO_CACHE", "1"),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
    ];
    let flags = [
        "--to",
        URL,
        "--flush-interval=20ms",
        "--snapshot-every=200ms",
        "--keep=5min",
    ];
    let mut archiver = s3.start_archive_with("archiver", &cluster, &flags, &variables);
    // S3 accepts requests whose time is off by up to 15 minutes.
    let jumps = [
        ("+0", true),
        ("+10m", true),
        ("-10m", true),
        ("+400d", false),
        ("-400d", false),
        ("+0", true),
    ];
    for (last, (offset, is_accepted)) in (5..).step_by(5).zip(jumps) {
        let mark = archiver.mark();
        set_clock(offset);
        submit(&cluster, 5).await;
        if !is_accepted {
            let names_clock = |line: &str| line.contains("correct the clock");
            archiver
                .wait_for_line_after(mark, "advice on the clock", names_clock)
                .await;
            set_clock("+0");
        }
        wait_for(
            &mut archiver,
            mark,
            &format!("archived the operations up to {last}"),
        )
        .await;
        wait_for(&mut archiver, mark, "archived a snapshot").await;
    }
    archiver.kill().await;
    let verified = json(&s3.archive(&cluster, &["verify", URL, "-o", "json"]).await);
    assert_eq!(verified["operations"], 30, "{verified}");
    for at in [1, 13, 18, 30] {
        restore(&s3, &cluster, at).await.expect(0, &[]);
    }
}
