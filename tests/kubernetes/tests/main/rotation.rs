//! Certificates and CAs are replaced, lost and about to expire while clients write.

use std::time::{Duration, SystemTime};

use kubernetes_tests::cordon::CordonGuard;
use kubernetes_tests::installation::{OPERATOR, OperatorInstallation};
use kubernetes_tests::raft_cluster::{RaftClusterHandle, small_spec};
use kubernetes_tests::report::{now_ms, report};
use kubernetes_tests::requirements::{self, ImagesUnderTest};
use kubernetes_tests::toolbox::ToolboxPod;
use kubernetes_tests::wait::eventually;
use kubernetes_tests::writer::ToolboxWriteLoad;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose, VALIDITY};
use serde_json::{Value, json};

const REPLICAS: u32 = 3;
const DAY: Duration = Duration::from_hours(24);

/// Replaces all certificates and both CAs: twice, or `RAFT_TEST_ROUNDS` times. In the last round a member is down, and the Secrets of peers
/// are lost.
pub(crate) fn both_authorities_are_replaced_under_load(images: &ImagesUnderTest) {
    let installed = OperatorInstallation::exclusive("rotation", images);
    let cluster = create(&installed);
    let toolbox = ToolboxPod::with_token(&installed, "demo");
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let rounds = requirements::rounds(2);
    for round in 1..=rounds {
        let is_last = round == rounds;
        let began = now_ms();
        let before = trusted_cas(&installed).unwrap_or_else(|why| panic!("{why}"));
        let cordon = is_last.then(|| {
            let pod = installed
                .object("pod", "demo-2")
                .unwrap_or_else(|why| panic!("{why}"));
            let machine = pod["spec"]["nodeName"].as_str().unwrap_or_default();
            // The pod has to wait for the Kubernetes node of its volume.
            let cordon = CordonGuard::of(&installed, vec![machine.to_owned()]);
            installed.kubectl(&["delete", "pod", "demo-2"]);
            installed.kubectl(&["delete", "secret", "demo-peer-ca", "demo-peer-tls"]);
            cordon
        });
        // The next CA for clients would sign after a month.
        let month_ago = SystemTime::now() - 31 * DAY;
        let next = CertificateAuthority::create(&format!("round {round}"), month_ago).unwrap();
        without_operator(&installed, || {
            let data = json!({"next.crt": next.pair().certificate, "next.key": next.pair().key});
            patch(&installed, "secret/demo-serving-ca", &json!({"stringData": data}));
        });
        request_renewal(&installed);
        eventually("other CAs of peers and clients", || {
            cluster.refresh_files(&["toolbox"]);
            let now = trusted_cas(&installed)?;
            let template = "--output=go-template={{index .data \"ca.crt\" | base64decode}}";
            let signer = installed.try_kubectl(&["get", "secret", "demo-serving-ca", template])?;
            let is_new = now.len() == 1 && now != before && signer.trim() == next.pair().certificate.trim();
            is_new
                .then_some(())
                .ok_or_else(|| format!("nodes trust {} CAs", now.len()))
        });
        drop(cordon);
        cluster.until_ready(REPLICAS);
        let gap = writer.longest_gap_ms(began);
        report(&format!(
            "rotation {round}: longest time without an acknowledgement {gap} ms"
        ));
    }
    writer.check(&[], REPLICAS);
}

/// The operator was away so long that its certificates expire within an hour. All pods restart without it, and then it returns.
pub(crate) fn a_cluster_serves_with_certificates_near_expiry_and_without_an_operator(
    images: &ImagesUnderTest,
) {
    let installed = OperatorInstallation::new("expiry", images);
    let cluster = create(&installed);
    let toolbox = ToolboxPod::with_token(&installed, "demo");
    let writer = ToolboxWriteLoad::start(&toolbox, &cluster);
    let mut expiring = Vec::new();
    without_operator(&installed, || {
        let then = SystemTime::now() - VALIDITY + Duration::from_hours(1);
        let ca = CertificateAuthority::create("years ago", then).unwrap();
        let hosts = format!("*.demo-peers.{}.svc", installed.namespace());
        let own = ca.issue(
            "demo",
            &[hosts, "localhost".into()],
            CertificatePurpose::Member,
            then,
        );
        let signer = ca.pair();
        let own = own.unwrap();
        let trust = json!({"data": {"ca.crt": signer.certificate}});
        patch(&installed, "configmap/demo-peer-trust", &trust);
        let data = json!({"ca.crt": signer.certificate, "ca.key": signer.key});
        patch(&installed, "secret/demo-peer-ca", &json!({"stringData": data}));
        let data = json!({"tls.crt": own.certificate, "tls.key": own.key});
        patch(&installed, "secret/demo-peer-tls", &json!({"stringData": data}));
        expiring = trusted_cas(&installed).unwrap();
        installed.kubectl(&["delete", "pods", "--selector", &cluster.selector()]);
        writer.wait_for_progress();
    });
    eventually("certificates for another ten years", || {
        cluster.refresh_files(&[]);
        let condition = cluster.condition("CertificateExpiring")?;
        let trusted = trusted_cas(&installed)?;
        (!condition.is_true && trusted.len() == 1 && trusted != expiring)
            .then_some(())
            .ok_or_else(|| format!("{}; {} CAs are trusted", condition.message, trusted.len()))
    });
    writer.check(&[], REPLICAS);
}

/// A cluster whose clients need TLS and a token.
fn create(installed: &OperatorInstallation) -> RaftClusterHandle<'_> {
    let mut spec = small_spec(REPLICAS);
    spec["tls"] = json!({"clients": "Require"});
    let account = format!("{}/default", installed.namespace());
    spec["access"] = json!({"rules": [{"who": {"serviceAccount": account}, "may": ["submit", "read"]}]});
    let cluster = RaftClusterHandle::create(installed, "demo", &spec);
    cluster.until_ready(REPLICAS);
    cluster
}

fn request_renewal(installed: &OperatorInstallation) {
    let now = jiff::Timestamp::now();
    let annotation = format!("raftlog.io/renew-certificates={now:.0}");
    installed.kubectl(&["annotate", "raft/demo", "--overwrite", &annotation]);
}

/// The CAs that nodes trust as signers of peer certificates.
fn trusted_cas(installed: &OperatorInstallation) -> Result<Vec<String>, String> {
    let trust = installed.object("configmap", "demo-peer-trust")?;
    let text = trust["data"]["ca.crt"].as_str().unwrap_or_default();
    let each = text.split("-----END").map(str::to_owned);
    Ok(each.filter(|part| part.contains("BEGIN CERTIFICATE")).collect())
}

/// Changes objects of the operator while it does not run. It reads them when it starts.
fn without_operator(installed: &OperatorInstallation, act: impl FnOnce()) {
    let scale = |replicas: &str| installed.kubectl(&["scale", "deployment/raft-operator", replicas]);
    scale("--replicas=0");
    eventually("no operator", || {
        let pods = installed.objects("pods", OPERATOR)?;
        pods.is_empty()
            .then_some(())
            .ok_or_else(|| "it still runs".into())
    });
    act();
    scale("--replicas=1");
}

fn patch(installed: &OperatorInstallation, object: &str, change: &Value) {
    installed.kubectl(&["patch", object, "--type=merge", "--patch", &change.to_string()]);
}
