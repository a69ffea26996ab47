//! The scenarios with the jar of the Java SDK.

use processes::drivers::BuiltSdkTestDriver;
use processes::released::{ReleasedBinaries, ReleasedVersion};
use processes::{binaries, java, typescript};

use super::{consumers, expiry, handlers, run_with_version_0_4, traces};

#[test_support::test(Java)]
#[ignore = "needs Maven"]
fn the_unit_tests_pass() {
    traces::pass(&mut java::command("unit"), binaries::path("raftctl"));
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
fn the_client_follows_the_scenarios() {
    let driver = java::command("driver");
    let mut scenarios = typescript::command("other-sdk");
    scenarios.arg(driver.get_program()).args(driver.get_args());
    java::expect_success(&mut scenarios);
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
fn traces_pass_through_the_log() {
    traces::pass_with_both_versions(&mut java::command("traces"));
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn workers_follow_the_scenarios() {
    consumers::run_scenarios(BuiltSdkTestDriver::java()).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn workers_follow_the_scenarios_on_virtual_threads() {
    consumers::run_scenarios(BuiltSdkTestDriver::java_with_virtual_threads()).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn workers_cope_with_deployments_handlers_and_links() {
    handlers::run_scenarios(BuiltSdkTestDriver::java()).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn workers_cope_with_deployments_handlers_and_links_on_virtual_threads() {
    handlers::run_scenarios(BuiltSdkTestDriver::java_with_virtual_threads()).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn workers_work_with_version_0_3() {
    let released = ReleasedBinaries::unpack(ReleasedVersion::V0_3);
    handlers::run_with_release(BuiltSdkTestDriver::java(), &released).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn the_sdk_says_what_version_0_4_lacks() {
    Box::pin(run_with_version_0_4(vec![BuiltSdkTestDriver::java()])).await;
}

#[test_support::test(Java)]
#[ignore = "needs Maven"]
async fn the_sdk_handles_expiry_and_schedules() {
    Box::pin(expiry::run_scenarios(vec![BuiltSdkTestDriver::java()])).await;
}
