//! Tests of the real binaries under failures, with a file for each topic.
//!
//! One test binary, so that all tests share one limit on how many clusters run at a time.

#![allow(clippy::unwrap_used)] // Also in the helpers of the tests.

mod addresses;
mod alerts;
mod append;
mod archive;
mod archive_in_s3;
mod backups;
mod bad_data;
mod bad_flags;
mod bad_operations;
mod compose;
mod concurrent_submissions;
mod console;
mod deleted_data;
mod delivery;
mod demo;
mod directories;
mod disk_full;
mod disk_stalled;
mod disk_use;
mod diverged;
mod execution_on_leader;
mod explain;
mod failing_snapshots;
mod failover;
mod foreign_messages;
mod forged;
mod garbage;
mod go_sdk;
mod grpc_requests;
mod health;
mod http_api;
mod idle;
mod images;
mod ip_versions;
mod ledger;
mod log_lines;
mod members;
mod minority;
mod one_address;
mod outage;
mod parked;
mod python;
mod queries;
mod quorum;
mod raftctl;
mod raftctl_subjects;
mod real_input;
mod recover;
mod replicators;
mod restored_replicators;
mod retain_all;
mod reused_sequences;
mod secrets;
mod security;
mod services;
mod serving_certificates;
mod situations;
mod skipped;
mod snapshots;
mod state_machine_test;
mod state_machines;
mod streams;
mod submission_ends;
mod timers;
mod traces;
mod unary_paths;
mod upgrade_from_release;
mod upgrades;
mod verify;
mod version;
mod watch_ranges;

test_support::main!();
