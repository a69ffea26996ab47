//! See the module of the same name in the library.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: raftlog_fuzz::seeds::write_if_requested("schedule"),
    |data: &[u8]| raftlog_fuzz::schedule::schedule(data)
);
