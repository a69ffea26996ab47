//! Tests on a real Kubernetes cluster. They wait most of the time, so several run at the same time, each in its own
//! namespace. Tests that break Kubernetes nodes, depend on timing, or change the CRD of `RaftCluster` run alone: see [`OperatorInstallation`].
//!
//! [`OperatorInstallation`]: kubernetes_tests::installation::OperatorInstallation

#![allow(clippy::unwrap_used)] // Also in the helpers of the tests.

use std::process::ExitCode;

use kubernetes_tests::requirements::{self, ImagesUnderTest};
use libtest_mimic::Trial;
use test_support::harness;
use test_support::requirements::unsupported;

mod advice;
mod applications;
mod archives;
mod backups;
mod chunks;
mod consumers;
mod copies;
mod defaults;
mod deletion;
mod erasure;
mod executors;
mod expiry;
mod failover;
mod first_steps;
mod gitops;
mod hibernation;
mod life;
mod majority;
mod manifests;
mod many;
mod monitoring;
mod network_policies;
mod operators;
mod plugin;
mod printed;
mod rewinds;
mod rollbacks;
mod rotation;
mod sdks;
mod security;
mod state_machines;
mod storage;
mod strangers;
mod tokens;
mod trouble;
mod upgrades;

/// The number of tests that run at the same time, unless `--test-threads` is given.
const AT_ONCE: usize = 4;
/// With the value `no`, all tests are ignored, even if there is a cluster or `RAFT_TEST_REQUIRE_ALL` is set.
const SWITCH: &str = "RAFT_TEST_KUBERNETES";

type KubernetesTestCase = (&'static str, fn(&ImagesUnderTest));

macro_rules! test {
    ($module:ident::$test:ident) => {
        (
            concat!(stringify!($module), "::", stringify!($test)),
            $module::$test as fn(&ImagesUnderTest),
        )
    };
}

const TESTS: &[KubernetesTestCase] = &[
    test!(tokens::clients_outlive_their_first_token),
    test!(first_steps::the_sample_cluster_prints_the_documented_log_lines),
    test!(defaults::a_cluster_with_only_a_name_keeps_schedules_and_expires_events),
    test!(defaults::an_executor_ends_only_when_another_is_named),
    test!(executors::a_python_ledger_applies_each_transfer_once_under_kills),
    test!(state_machines::a_rollout_that_drops_stored_values_waits_for_the_annotation),
    test!(chunks::a_history_larger_than_its_volumes_survives_replacements_recoveries_and_a_restore),
    test!(erasure::a_secret_leaves_all_volumes_and_the_archive_under_load),
    test!(expiry::five_volumes_of_jobs_pass_beside_orders_while_a_member_is_replaced),
    test!(expiry::withdrawn_rules_end_after_a_hibernation_and_beside_a_pending_pod),
    test!(copies::a_restore_drill_leaves_the_original_alone_and_gets_a_new_id),
    test!(copies::copies_without_annotations_are_stopped),
    test!(majority::a_lost_majority_is_reported_and_a_survivor_recovers_the_cluster),
    test!(majority::a_pvc_that_cannot_be_read_is_given_up_only_with_discard),
    test!(deletion::kept_volumes_are_adopted_and_others_are_deleted_without_an_operator),
    test!(gitops::kstatus_and_argo_cd_see_progress_and_failure),
    test!(gitops::rejected_pods_stall_only_their_own_spec),
    test!(gitops::the_roles_view_edit_and_admin_include_raft_clusters),
    test!(manifests::kubectl_apply_works_on_either_side),
    test!(archives::an_archive_in_s3_is_the_origin_of_a_new_cluster),
    test!(rewinds::bootstrap_goes_behind_newer_operations_only_with_a_confirmation),
    test!(trouble::missing_requirements_are_reported_and_recovery_is_automatic),
    test!(deletion::a_deleted_stateful_set_is_recreated_without_data_loss),
    test!(executors::a_crashing_state_machine_is_reported_and_repaired_by_the_spec),
    test!(manifests::pods_follow_the_spec_and_other_objects_the_labels),
    test!(security::tokens_grant_permissions_and_certificates_are_replaced_under_load),
    test!(security::removed_rules_and_leaked_keys_stop_working),
    test!(rollbacks::a_lost_field_stalls_its_cluster_until_the_loss_is_confirmed),
    test!(upgrades::images_of_different_versions_are_reported_and_taken_back),
    test!(rotation::a_cluster_serves_with_certificates_near_expiry_and_without_an_operator),
    test!(security::a_wrong_certificate_of_the_user_is_reported_and_replaced),
    test!(trouble::invalid_specs_are_rejected_with_the_required_change),
    test!(operators::a_killed_operator_continues_at_any_step),
    test!(operators::an_upgraded_operator_rolls_clusters_one_by_one),
    test!(operators::an_interrupted_eviction_does_not_stall_a_rollout),
    test!(backups::a_cluster_without_volumes_is_restored_by_the_documented_commands),
    test!(deletion::volumes_kept_after_scaling_down_revive_no_removed_member),
    test!(deletion::a_cluster_recreated_at_once_starts_empty),
    test!(monitoring::pod_monitors_find_all_programs_and_the_operators_alerts_fire),
    test!(executors::a_key_value_store_survives_restarts_of_containers_and_pods),
    test!(plugin::kubectl_raft_needs_only_the_name_of_a_cluster),
    test!(applications::curl_submits_and_a_failing_subject_is_parked_and_retried),
    test!(executors::a_hanging_endpoint_keeps_pods_in_their_service),
    test!(storage::full_disks_are_reported_and_replaced_during_the_outage),
    test!(storage::a_filling_volume_grows_once_its_class_allows_that),
    test!(storage::rejected_growth_keeps_no_member_from_returning),
    test!(storage::an_infeasible_request_is_reported_and_can_be_lowered),
    test!(storage::a_terminating_volume_is_saved_and_the_storage_class_changes),
    test!(advice::a_container_that_lacks_memory_is_named),
    test!(printed::every_printed_command_runs),
    test!(storage::a_retained_history_survives_the_replacement_of_every_member),
    test!(consumers::conditions_say_what_is_missing_and_delivery_survives_a_new_ca_and_a_restore),
    test!(network_policies::policies_admit_the_cluster_and_its_clients_and_no_other_pod),
    test!(sdks::a_cluster_with_only_a_name_admits_only_the_pods_of_its_namespace),
    test!(strangers::a_foreign_pod_finds_every_door_closed),
    test!(strangers::a_cluster_without_tls_for_clients_stalls_until_it_names_anonymous),
    // These run alone.
    test!(strangers::a_cluster_of_the_previous_release_stays_open_until_its_advice_is_followed),
    test!(advice::a_drain_is_told_from_a_loss),
    test!(consumers::two_teams_get_everything_through_an_outage_and_a_crash),
    test!(consumers::a_rolling_restart_of_members_and_workers_repeats_and_overlaps_nothing),
    test!(state_machines::queries_are_answered_through_a_good_upgrade_and_broken_ones),
    test!(life::a_cluster_is_scaled_and_repaired_under_load),
    test!(operators::a_standby_operator_takes_over_within_twenty_seconds),
    test!(life::a_cluster_is_restarted_and_paused_under_load),
    test!(deletion::a_member_removed_while_its_pod_is_missing_rejoins_as_a_new_member),
    test!(life::a_new_image_is_rolled_out_and_a_broken_image_is_stopped),
    test!(failover::deleting_the_leader_pod_transfers_leadership_without_loss),
    test!(failover::a_new_leader_is_elected_when_the_leaders_machine_fails),
    test!(rotation::both_authorities_are_replaced_under_load),
    test!(storage::a_member_on_a_lost_machine_is_reported_and_replaced),
    test!(failover::a_change_of_leader_causes_no_warning),
    test!(operators::a_single_operator_leaves_a_crashed_machine),
    test!(rollbacks::the_chart_goes_back_to_the_previous_release_and_returns),
    test!(hibernation::a_cluster_wakes_without_a_repeated_delivery),
    test!(upgrades::the_previous_release_goes_up_back_and_up_again_under_load),
    test!(upgrades::a_rollout_below_level_six_waits_for_the_raise),
    test!(trouble::an_invalid_object_from_an_older_schema_is_degraded),
];

fn main() -> ExitCode {
    let mut trials: Vec<_> = TESTS.iter().copied().map(trial).collect();
    // A measurement: cargo test -p kubernetes-tests --test main -- --ignored two_hundred
    trials.push(trial(test!(many::two_hundred_clusters_need_few_resources)).with_ignored_flag(true));
    harness::run_trials(trials, Some(AT_ONCE))
}

fn trial((name, test): KubernetesTestCase) -> Trial {
    harness::trial(name, move || {
        if std::env::var_os(SWITCH).is_some_and(|value| value == "no") {
            unsupported(&format!("{SWITCH} is no"));
        }
        test(&requirements::cluster());
    })
}
