//! Files that rot, vanish or return while the replicator runs.

use raftlog_storage::DataFileName;
use raftlog_time::UnixMicros;

use super::rig::ReplicatorFixture;
use super::sealing::{assert_readable, chunk, events, kept, put, sealed};
use crate::core::ReplicatorCoreEvent;

const HOUR: u64 = 3_600_000_000;

pub(super) fn tick(fixture: &mut ReplicatorFixture, hour: u64) {
    fixture.handle(ReplicatorCoreEvent::CheckChunks(UnixMicros(hour * HOUR)));
    fixture.settle();
}

pub(super) fn backup(fixture: &ReplicatorFixture, file: DataFileName) -> Vec<u8> {
    fixture.disk.content(file).unwrap().to_vec()
}

pub(super) fn corrupt(fixture: &mut ReplicatorFixture, file: DataFileName) {
    let mut content = backup(fixture, file);
    *content.last_mut().unwrap() ^= 1;
    put(fixture, file, &content);
}

pub(super) fn damaged(fixture: &ReplicatorFixture) -> Option<(u64, u64)> {
    kept(fixture).damaged.map(|chunk| (chunk.first.0, chunk.last.0))
}

#[test]
fn the_daily_scrub_finds_rot_that_nobody_reads() {
    let mut fixture = sealed(&events("order", 30), 1);
    let intact = backup(&fixture, chunk(11, 20));
    tick(&mut fixture, 1);
    corrupt(&mut fixture, chunk(11, 20));
    tick(&mut fixture, 24);
    assert_eq!(kept(&fixture).scrubbed_at, Some(UnixMicros(HOUR)));
    tick(&mut fixture, 25);
    assert_eq!(kept(&fixture).scrubbed_at, Some(UnixMicros(25 * HOUR)));
    assert_eq!(damaged(&fixture), Some((11, 20)));

    put(&mut fixture, chunk(11, 20), &intact);
    tick(&mut fixture, 25);
    assert_eq!(damaged(&fixture), None);
}

#[test]
fn requests_during_a_scrub_share_one_that_begins_after_them() {
    let mut fixture = sealed(&events("order", 30), 1);
    fixture.handle(ReplicatorCoreEvent::Scrub);
    // The listing, and the newest chunk.
    fixture.disk_step();
    fixture.disk_step();
    corrupt(&mut fixture, chunk(21, 30));
    fixture.handle(ReplicatorCoreEvent::Scrub);
    fixture.handle(ReplicatorCoreEvent::Scrub);
    fixture.settle();
    assert_eq!(fixture.core.status().scrubs.finished, 3);
    assert_eq!(damaged(&fixture), Some((21, 30)));
}

#[test]
fn chunks_that_were_missing_at_the_start_return_one_by_one() {
    let log = events("order", 30);
    let mut fixture = sealed(&log, 1);
    let files = [chunk(11, 20), chunk(21, 30), chunk(1, 10)].map(|file| (file, backup(&fixture, file)));
    for (file, _) in &files {
        fixture.disk.remove(*file);
    }
    fixture.restart_after_kill();
    // The chunks of another member end elsewhere.
    put(&mut fixture, chunk(11, 17), b"foreign");
    fixture.handle(ReplicatorCoreEvent::Scrub);
    fixture.settle();
    fixture.disk.remove(chunk(11, 17));
    fixture.handle(ReplicatorCoreEvent::Scrub);
    fixture.settle();
    for ((file, content), left) in files.iter().zip([Some((21, 30)), Some((1, 10)), None]) {
        put(&mut fixture, *file, content);
        for _ in &files {
            tick(&mut fixture, 1);
        }
        assert_eq!(damaged(&fixture), left);
    }
    assert_readable(&mut fixture, &log);
}

#[test]
fn a_file_of_another_history_repairs_nothing() {
    for (first, last) in [(11, 20), (21, 30)] {
        let file = chunk(first, last);
        let mut fixture = sealed(&events("order", 30), 1);
        fixture.disk.remove(file);
        tick(&mut fixture, 1);
        put(
            &mut fixture,
            file,
            &backup(&sealed(&events("other", 30), 1), file),
        );
        tick(&mut fixture, 1);
        assert_eq!(damaged(&fixture), Some((first, last)));
    }
}
