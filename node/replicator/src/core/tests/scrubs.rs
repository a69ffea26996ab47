//! Files that rot, vanish or return while the replicator runs.

use raftlog_storage::FileName;
use raftlog_time::UnixMicros;

use super::rig::Rig;
use super::sealing::{assert_readable, chunk, events, kept, put, sealed};
use crate::core::Event;

const HOUR: u64 = 3_600_000_000;

pub(super) fn tick(rig: &mut Rig, hour: u64) {
    rig.handle(Event::CheckChunks(UnixMicros(hour * HOUR)));
    rig.settle();
}

pub(super) fn backup(rig: &Rig, file: FileName) -> Vec<u8> {
    rig.disk.content(file).unwrap().to_vec()
}

pub(super) fn rot(rig: &mut Rig, file: FileName) {
    let mut content = backup(rig, file);
    *content.last_mut().unwrap() ^= 1;
    put(rig, file, &content);
}

pub(super) fn damaged(rig: &Rig) -> Option<(u64, u64)> {
    kept(rig).damaged.map(|chunk| (chunk.first.0, chunk.last.0))
}

#[test]
fn the_daily_scrub_finds_rot_that_nobody_reads() {
    let mut rig = sealed(&events("order", 30), 1);
    let intact = backup(&rig, chunk(11, 20));
    tick(&mut rig, 1);
    rot(&mut rig, chunk(11, 20));
    tick(&mut rig, 24);
    assert_eq!(kept(&rig).scrubbed_at, Some(UnixMicros(HOUR)));
    tick(&mut rig, 25);
    assert_eq!(kept(&rig).scrubbed_at, Some(UnixMicros(25 * HOUR)));
    assert_eq!(damaged(&rig), Some((11, 20)));

    put(&mut rig, chunk(11, 20), &intact);
    tick(&mut rig, 25);
    assert_eq!(damaged(&rig), None);
}

#[test]
fn requests_during_a_scrub_share_one_that_begins_after_them() {
    let mut rig = sealed(&events("order", 30), 1);
    rig.handle(Event::Scrub);
    // The listing, and the newest chunk.
    rig.disk_step();
    rig.disk_step();
    rot(&mut rig, chunk(21, 30));
    rig.handle(Event::Scrub);
    rig.handle(Event::Scrub);
    rig.settle();
    assert_eq!(rig.core.status().scrubs.finished, 3);
    assert_eq!(damaged(&rig), Some((21, 30)));
}

#[test]
fn chunks_that_were_missing_at_the_start_return_one_by_one() {
    let log = events("order", 30);
    let mut rig = sealed(&log, 1);
    let files = [chunk(11, 20), chunk(21, 30), chunk(1, 10)].map(|file| (file, backup(&rig, file)));
    for (file, _) in &files {
        rig.disk.remove(*file);
    }
    rig.restart_after_kill();
    // The chunks of another member end elsewhere.
    put(&mut rig, chunk(11, 17), b"foreign");
    rig.handle(Event::Scrub);
    rig.settle();
    rig.disk.remove(chunk(11, 17));
    rig.handle(Event::Scrub);
    rig.settle();
    for ((file, content), left) in files.iter().zip([Some((21, 30)), Some((1, 10)), None]) {
        put(&mut rig, *file, content);
        for _ in &files {
            tick(&mut rig, 1);
        }
        assert_eq!(damaged(&rig), left);
    }
    assert_readable(&mut rig, &log);
}

#[test]
fn a_file_of_another_history_repairs_nothing() {
    for (first, last) in [(11, 20), (21, 30)] {
        let file = chunk(first, last);
        let mut rig = sealed(&events("order", 30), 1);
        rig.disk.remove(file);
        tick(&mut rig, 1);
        put(&mut rig, file, &backup(&sealed(&events("other", 30), 1), file));
        tick(&mut rig, 1);
        assert_eq!(damaged(&rig), Some((first, last)));
    }
}
