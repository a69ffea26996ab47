//! The access file in the folder.

use std::{fs, path::Path};

use anyhow::anyhow;
use raftlog_access::{AccessRules, CallerIdentity};
use raftlog_tls::{directory::ACCESS, text_encoding};

use crate::settings::certificates::CertificateDirectory;

/// The access file of a new cluster.
pub(super) const INITIAL: &str = include_str!("access.yaml");
/// The groups in [`INITIAL`].
pub(super) const ADMINISTRATORS: &str = "administrators";
pub(super) const APPLICATIONS: &str = "applications";

/// The contents of the file and its rules, if servers accept it.
pub(super) fn read(folder: CertificateDirectory<'_>) -> anyhow::Result<(Vec<u8>, Option<AccessRules>)> {
    let path = folder.join(ACCESS);
    let file = path.display();
    let contents = fs::read(&path)
        .map_err(|error| anyhow!("cannot read {file}: {error}; put the access rules of the cluster there"))?;
    let rules = AccessRules::parse(&String::from_utf8_lossy(&text_encoding::decode(&contents)));
    let rules = rules.map_err(|error| anyhow!("the access rules in {file} are invalid: {error}"))?;
    Ok((contents, rules))
}

/// A warning if the directory of a host has other rules than the folder. Either may be the newer, so neither is replaced.
pub(super) fn difference(folder: CertificateDirectory<'_>, host: &Path) -> Option<String> {
    let [own, copy] = [folder.join(ACCESS), host.join(ACCESS)];
    (fs::read(&own).ok()? != fs::read(&copy).ok()?).then(|| {
        format!(
            "{} differs from {}: copy the newer over the older, so that no host gets old rules",
            copy.display(),
            own.display()
        )
    })
}

/// What a new client lacks before it can work, as far as the folder shows.
pub(super) fn obstacle(
    folder: CertificateDirectory<'_>,
    name: &str,
    group: Option<&str>,
    further_names: &[String],
) -> Option<String> {
    let (uris, dns_names) = further_names
        .iter()
        .cloned()
        .partition(|name| name.contains("://"));
    let client = CallerIdentity::Certificate {
        common_name: Some(name.to_owned()),
        dns_names,
        uris,
        organizations: group.iter().map(ToString::to_string).collect(),
    };
    let who = group.map_or_else(
        || format!("commonName: {name}"),
        |group| format!("organization: {group}"),
    );
    let rule = format!("{{who: {{{who}}}, may: [submit, read]}}");
    let path = folder.join(ACCESS);
    let file = path.display();
    match read(folder) {
        Ok((_, Some(rules))) if rules.is_revoked(&client) => Some(format!(
            "{file} revokes {name}, also with this certificate: issue one with another name"
        )),
        Ok((_, Some(rules))) if !rules.have_rule_for(&client) => Some(format!(
            "{file} has no rule for {name}: add one such as {rule} and copy the file to every host, or issue the certificate again with \
             --group {APPLICATIONS} --force"
        )),
        Ok(_) => None,
        Err(_) => Some(format!(
            "if the servers have access rules, it needs one such as {rule}"
        )),
    }
}
