//! The scenario for raftctl, whose commands also connect to the addresses that nodes report.

use std::process::Stdio;

use processes::binaries;
use processes::process::{self, FinishedProcess, TestProcess};
use processes::wait::eventually;
use tokio::time::timeout;

use super::{AT_ONCE, AUDIENCE, VARIABLE, VolumeFixture};

/// Runs raftctl with the words of a line.
async fn raftctl(line: &str, variables: &[(&str, &str)]) -> FinishedProcess {
    let arguments: Vec<&str> = line.split(' ').collect();
    process::run_with(binaries::path("raftctl"), &arguments, variables, b"").await
}

fn spawn(line: &str, volume: &str) -> TestProcess {
    let arguments: Vec<&str> = line.split(' ').collect();
    TestProcess::spawn_with(
        "raftctl",
        binaries::path("raftctl"),
        &arguments,
        &[(VARIABLE, volume)],
        Stdio::null(),
    )
}

async fn wait_for_output(process: &TestProcess, words: &str) {
    eventually(words, async || {
        let output = [process.stdout(), process.stderr()].concat().join("\n");
        output.contains(words).then_some(()).ok_or(output)
    })
    .await;
}

#[test_support::test]
async fn raftctl_uses_the_volume_only_whole_and_only_by_default() {
    let fixture = Box::pin(VolumeFixture::start()).await;
    let volume = fixture.mount("whole", "shop/checkout", AUDIENCE);
    let directory = fixture.directory.path().display();
    let contexts = format!("{directory}/contexts.json");
    let variables = [(VARIABLE, &*volume), ("RAFTCTL_CONFIG", &contexts)];
    let closed = fixture.address().await;
    let open = fixture.open_address();
    for (name, address) in [("closed", closed.clone()), ("open", format!("http://{open}"))] {
        raftctl(&format!("context save {name} --endpoints {address}"), &variables)
            .await
            .expect(0, &[]);
        let archive = format!("archive --to file://{directory}/{name} --once");
        for command in [
            "submit --subject orders/1 paid",
            "get 1",
            "subjects",
            "health --wait",
            "verify",
            "consumer list",
            &archive,
        ] {
            raftctl(&format!("--context {name} {command}"), &variables)
                .await
                .expect(0, &[]);
        }
    }
    raftctl(&format!("--endpoints https://{closed} get 1"), &variables)
        .await
        .expect(0, &["paid"]);
    let anonymous = raftctl(
        &format!("--endpoints {closed} --cacert {volume}/ca.crt submit x"),
        &variables,
    )
    .await;
    anonymous.expect(3, &["UNAUTHENTICATED"]);
    for (half, words) in fixture.halves() {
        raftctl(&format!("--endpoints {closed} submit x"), &[(VARIABLE, &half)])
            .await
            .expect(3, &[&half, words]);
    }

    // A member's certificate is a credential.
    let files = ["peer-ca.crt", "peer.crt", "peer.key"]
        .map(|file| fixture.certificates.path(file).display().to_string());
    let foreign = fixture.mount("foreign", "other/app", AUDIENCE);
    let in_a_member = [
        (VARIABLE, &*foreign),
        ("RAFT_TLS_CA", &files[0]),
        ("RAFT_TLS_CERT", &files[1]),
        ("RAFT_TLS_KEY", &files[2]),
    ];
    raftctl(&format!("--endpoints {closed} submit x"), &in_a_member)
        .await
        .expect(0, &[]);

    wait_for_output(&spawn("dev --listen 127.0.0.1:0", &volume), r#"{"address": "#).await;
}

#[test_support::test]
async fn raftctl_follows_the_volume_and_names_the_way_in() {
    let mut fixture = Box::pin(VolumeFixture::start()).await;
    let volume = fixture.mount("lasting", "shop/checkout", AUDIENCE);
    let address = fixture.address().await;
    let watch = spawn(
        &format!("--endpoints {address} watch --from 1 --follow --timeout 1m"),
        &volume,
    );
    let submit = async |data: &str| {
        raftctl(
            &format!("--endpoints {address} submit --timeout 1m {data}"),
            &[(VARIABLE, &volume)],
        )
        .await
        .expect(0, &[]);
        wait_for_output(&watch, data).await;
    };
    submit("placed").await;
    fixture
        .replace_ca_and_token("lasting", &["localhost", "127.0.0.1"])
        .await;
    submit("shipped").await;
    // The watch knows the replicators by their addresses.
    fixture.replace_ca_and_token("lasting", &["localhost"]).await;
    wait_for_output(&watch, "is not for 127.0.0.1").await;

    let archive = format!(
        "archive --to file://{}/archive --once",
        fixture.directory.path().display()
    );
    let deliver = format!(
        "deliver mailer --start first --http-url http://127.0.0.1:{}",
        fixture.open.spare_port(0)
    );
    let need_permissions = [
        "submit --timeout 1m x",
        "get --timeout 1m 1",
        "watch --timeout 1m",
        "consumer list",
    ];
    for client in fixture.refused_clients().await {
        // A service keeps trying, and logs why.
        let delivering = spawn(
            &format!("--endpoints {} {deliver}", client.address),
            &client.volume,
        );
        for words in &client.words {
            wait_for_output(&delivering, words).await;
        }
        let fails_to_connect = client.words.contains(&client.volume);
        let others = [
            "status",
            "feature-level",
            "expiry status",
            "verify",
            "member list",
            "parked list",
            &archive,
        ];
        for command in need_permissions
            .iter()
            .chain(others.iter().filter(|_| fails_to_connect))
        {
            let line = format!("--endpoints {} {command}", client.address);
            let finished = timeout(AT_ONCE, raftctl(&line, &[(VARIABLE, &client.volume)])).await;
            let finished = finished.unwrap_or_else(|_| panic!("{line} is not refused at once"));
            println!("{line}: {:?}", finished.stderr);
            assert_ne!(finished.code, 0, "{line}");
            client.check(&line, finished.stderr.last().unwrap());
        }
    }
}
