//! The credentials of a closed cluster. All its connections have TLS, also that of a node to its replicator, and only a token of a
//! ServiceAccount gives a client any permission.

use std::{ffi::OsString, fs, path::PathBuf};

use anyhow::Result;
use processes::{certificates::TestCertificates, tokens::MockTokenIssuer};
use serde_json::json;

use crate::{
    cluster::{ExtraServerFlags, NODE},
    server::{BenchServers, flag},
};

/// The benchmark asks for the status in plaintext. A token counts only with TLS.
const ACCESS: &str = "
peers: require
clients: allow
tokens: {audience: raftlog.io/shop/orders}
anonymous: []
rules: [{who: {serviceAccount: shop/checkout}, may: [submit, read]}]
";

/// The directory with `ca.crt` and `token`, which the SDKs use like the volume of a pod.
pub(super) fn volume(servers: &BenchServers) -> PathBuf {
    servers.directory().join("volume")
}

/// Writes the files of servers and clients, and returns the flags that name them.
pub(super) fn prepare(servers: &BenchServers) -> Result<ExtraServerFlags> {
    let certificates = TestCertificates::create(&servers.directory().join("certificates"));
    certificates.write("access.yaml", ACCESS);
    let issuer = MockTokenIssuer::create();
    for member in servers.members() {
        let data = servers.directory().join(format!("{NODE}{member}"));
        fs::create_dir(&data)?;
        fs::write(data.join("token-keys.json"), &issuer.published)?;
    }
    let volume = volume(servers);
    fs::create_dir(&volume)?;
    fs::copy(certificates.path("peer-ca.crt"), volume.join("ca.crt"))?;
    // A measurement can outlast a token of an hour.
    fs::write(volume.join("token"), issuer.token(&json!({"exp": u32::MAX})))?;

    let mut flags: Vec<OsString> = certificates.flags().into_iter().map(OsString::from).collect();
    flags.push(flag("access", certificates.path("access.yaml").display()));
    Ok(ExtraServerFlags {
        replicators: servers.members().map(|_| flags.clone()).collect(),
        node: flags,
        feeds_with_tls: true,
    })
}
