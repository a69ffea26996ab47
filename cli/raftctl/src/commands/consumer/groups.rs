//! `consumer groups`: says which groups are behind, by how much, and what they wait for. Their names are text of users, and are escaped.

use std::io::Write as _;

use raftlog_client::Client;
use raftlog_health::{HealthFindingKind, ObservedConsumer, words};
use raftlog_http_api::ConsumerGroupListJson;
use raftlog_proto::v1::{Group, ListGroupsResponse};
use raftlog_time::UnixMicros;

use super::{args::ConsumerGroupsArgs, render::or_dash};
use crate::{
    cluster::groups,
    diagnosis::consumers,
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat, table},
    },
};

pub(super) async fn run(
    client: &Client,
    format: OutputFormat,
    arguments: &ConsumerGroupsArgs,
) -> Result<(), CliError> {
    let ConsumerGroupsArgs { name, after, limit } = arguments;
    let observed = consumers::observed(client.get_consumer(name).await?);
    let listed = if observed.has_groups() {
        groups::list(client, name, *after, limit.map_or(usize::MAX, usize::from)).await?
    } else {
        ListGroupsResponse::default()
    };
    let is_text = matches!(format, OutputFormat::Table | OutputFormat::Raw);
    if !(is_text && listed.groups.is_empty()) {
        let names: Vec<&str> = listed.groups.iter().map(|group| group.name.as_str()).collect();
        BufferedStdout::stdout().result(
            format,
            &ConsumerGroupListJson::of(&listed),
            || render(&listed.groups, raftlog_process::clock::wall()),
            || names.join("\n"),
        )?;
    }
    if format == OutputFormat::Table {
        for note in notes(&observed, &listed, *after) {
            // A closed stderr does not matter.
            let _ = writeln!(std::io::stderr(), "{note}");
        }
    }
    Ok(())
}

fn render(all: &[Group], now: UnixMicros) -> String {
    let row = |group: &Group| {
        vec![
            or_dash(&group.name),
            group
                .pending
                .map_or("?".to_owned(), |pending| pending.to_string()),
            groups::age_milliseconds(group, now).map_or("?".to_owned(), words::time),
            group.oldest_pending_index.to_string(),
            group.priority.to_string(),
            group.leased.to_string(),
            group.wait().name().unwrap_or("-").to_owned(),
        ]
    };
    let titles = [
        "GROUP",
        "PENDING",
        "OLDEST",
        "INDEX",
        "PRIORITY",
        "LEASED",
        "WAITS FOR",
    ];
    table(&titles, all.iter().map(row).collect())
}

/// Says why the list is empty, or which groups it lacks.
fn notes(observed: &ObservedConsumer, listed: &ListGroupsResponse, after: u64) -> Vec<String> {
    let name = &observed.consumer.name;
    let about_list = if !observed.has_groups() {
        Some(format!(
            "Consumer {name} has no groups; `raftctl consumer add {name} --group-depth N` lets the subjects that differ in their first N \
             segments take turns"
        ))
    } else if !listed.groups.is_empty() {
        groups::continuation(listed, after).map(|last| format!("More groups follow: add --after {last}"))
    } else if after > 0 {
        Some("No further group has pending operations".to_owned())
    } else if observed.status().pending == Some(0) {
        Some("No group has pending operations".to_owned())
    } else {
        Some(format!(
            "No group is listed, because the consumer has not reached any pending operation yet: {}",
            observed.summary()
        ))
    };
    let findings = observed.findings().into_iter();
    let about_room = findings
        .filter(|finding| finding.problem == HealthFindingKind::ConsumerTooManyGroups)
        .map(|finding| finding.render());
    about_list.into_iter().chain(about_room).collect()
}

#[cfg(test)]
mod tests {
    use raftlog_proto::v1::{Consumer, ConsumerSettings, ConsumerStatus, GroupWait};

    use super::*;

    #[test]
    fn a_row_escapes_its_name_and_marks_what_is_unknown() {
        let behind = Group {
            name: "jobs/\u{202e}/".to_owned(),
            priority: -1,
            pending: Some(30_000),
            oldest_pending_index: 17,
            oldest_pending_time_micros: 1_000_000,
            leased: 2,
            wait: GroupWait::Limit.into(),
        };
        let uncounted = Group {
            oldest_pending_index: 18,
            ..Group::default()
        };
        assert_eq!(
            render(&[behind, uncounted], UnixMicros(601_000_000))
                .lines()
                .collect::<Vec<_>>(),
            [
                r"GROUP               PENDING  OLDEST      INDEX  PRIORITY  LEASED  WAITS FOR",
                r"jobs/\xE2\x80\xAE/  30000    10 minutes  17     -1        2       limit",
                r"-                   ?        ?           18     0         0       -",
            ]
        );
    }

    #[test]
    fn an_empty_list_says_that_nothing_is_pending_only_if_that_is_known() {
        for (depth, pending, too_many_groups, part) in [
            (0, Some(0), false, "--group-depth N"),
            (2, Some(0), false, "No group has pending operations"),
            (
                2,
                Some(9),
                false,
                "not reached any pending operation yet: 9 operations",
            ),
            (2, None, false, "not counted yet"),
            (2, Some(9), true, "raise --open-queues-max"),
        ] {
            let observed = consumers::observed(Consumer {
                settings: Some(ConsumerSettings {
                    group_depth: Some(depth),
                    ..ConsumerSettings::default()
                }),
                status: Some(ConsumerStatus {
                    pending,
                    too_many_groups,
                    ..ConsumerStatus::default()
                }),
                ..Consumer::default()
            });
            let text = notes(&observed, &ListGroupsResponse::default(), 0).concat();
            assert!(text.contains(part), "{text}");
        }
    }
}
