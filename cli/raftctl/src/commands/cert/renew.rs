//! `cert renew`: signs certificates again. Keys and names stay, so only one file changes for each.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, anyhow, bail};
use raftlog_tls::{ca::CertificateAuthority, ca_certificates, directory};

use super::{host::MemberAddress, report::CertReport, rules};
use crate::settings::{
    certificates::{CertificateDirectory, write_file},
    flags::file_name,
};

/// Without names, a CA is renewed if it expires within this time. Its certificate has to reach every host and client.
const CA_MARGIN: Duration = Duration::from_hours(24 * 365);
/// Maximum number of previous certificates beside a file.
const PREVIOUS_MAX: u32 = 100_000;

/// A CA of the folder.
struct FolderCa {
    file: PathBuf,
    ca: CertificateAuthority,
}

/// The files of a folder that may have certificates.
struct FolderFiles {
    /// `NAME.crt`.
    named: Vec<PathBuf>,
    /// The directories of hosts.
    hosts: Vec<PathBuf>,
}

/// Renews the certificates of these clients, CAs and hosts, or all. If one cannot be signed, nothing has changed.
pub(super) fn renew(folder: CertificateDirectory<'_>, names: &[String]) -> anyhow::Result<CertReport> {
    let now = SystemTime::now();
    let files = list(folder)?;
    let cas: Vec<FolderCa> = files
        .named
        .iter()
        .filter_map(|file| open_ca(folder, file))
        .collect();
    if cas.is_empty() {
        bail!(
            "{} has no CA with a key that you can read: give the --folder that `raftctl cert init HOST...` has written",
            folder.path.display()
        );
    }
    let ca_in = |file: &Path| cas.iter().find(|ca| ca.file == file);
    let mut report = CertReport::default();
    let mut renewed = Vec::new();
    for file in select(folder, &files, names)? {
        if names.is_empty() && ca_in(&file).is_some_and(|it| !it.ca.has_expired_at(now + CA_MARGIN)) {
            continue;
        }
        match sign(&cas, &file, now) {
            Ok(certificate) => renewed.push((file, certificate)),
            Err(why) if names.is_empty() => report.notes.push(format!("skipped {}: {why:#}", file.display())),
            Err(why) => bail!("cannot renew {}: {why:#}", file.display()),
        }
    }
    if renewed.is_empty() {
        report
            .notes
            .push("create one with `raftctl cert issue NAME`".to_owned());
        bail!(
            "{} has no certificate to renew: {}",
            folder.path.display(),
            report.notes.join("; ")
        );
    }
    let mut copies = Vec::new();
    for (file, certificate) in &renewed {
        let Some((ca, name)) = ca_in(file).zip(file.file_name()) else {
            continue;
        };
        let is_copy =
            |copy: &PathBuf| fs::read_to_string(copy).is_ok_and(|text| text == ca.ca.pair().certificate);
        let found = files.hosts.iter().map(|host| host.join(name)).filter(is_copy);
        copies.extend(found.map(|copy| (copy, certificate.clone())));
        report.step(
            format!(
                "Give {} to all that trust this CA, before its previous certificate expires",
                file.display()
            ),
            [],
        );
    }
    for (file, certificate) in renewed.into_iter().chain(copies) {
        let previous = keep_previous(&file)?;
        write_file(&file, certificate.as_bytes(), true)?;
        report.notes.push(format!(
            "the previous {} is {}",
            file.display(),
            previous.display()
        ));
        report.wrote([file]);
    }
    let differences = files
        .hosts
        .iter()
        .filter_map(|host| rules::difference(folder, host));
    report.notes.extend(differences);
    report.step(
        "Copy only these certificates, each over the one that its host or client uses. The keys stay, and nothing needs a restart",
        [],
    );
    Ok(report)
}

fn list(folder: CertificateDirectory<'_>) -> anyhow::Result<FolderFiles> {
    let names = fs::read_dir(folder.path).and_then(|entries| {
        entries
            .map(|entry| Ok(entry?.file_name()))
            .collect::<Result<Vec<_>, _>>()
    });
    let names =
        names.map_err(|error| anyhow!("cannot read {}: {error}; check --folder", folder.path.display()))?;
    let mut paths: Vec<PathBuf> = names.iter().map(|name| folder.join(name)).collect();
    paths.sort();
    let (hosts, mut named): (Vec<_>, Vec<_>) = paths
        .into_iter()
        .partition(|path| path.join(directory::MEMBER_CERT).is_file());
    named.retain(|path| path.extension().is_some_and(|end| end == "crt") && path.is_file());
    Ok(FolderFiles { named, hosts })
}

/// The CA in this file, if it has signed itself and its key is there.
fn open_ca(folder: CertificateDirectory<'_>, file: &Path) -> Option<FolderCa> {
    let ca = folder.open_ca(file.file_stem()?.to_str()?).ok()?;
    let is_root = ca.has_signed(ca_certificates(file).ok()?.first()?);
    is_root.then(|| FolderCa {
        file: file.to_owned(),
        ca,
    })
}

/// The files that the names stand for, each once; all without names.
fn select(
    folder: CertificateDirectory<'_>,
    files: &FolderFiles,
    names: &[String],
) -> anyhow::Result<Vec<PathBuf>> {
    let members = files.hosts.iter().map(|host| host.join(directory::MEMBER_CERT));
    let mut all: Vec<PathBuf> = files.named.iter().cloned().chain(members).collect();
    let mut wanted = Vec::new();
    for name in names {
        // The completion of a shell adds these ends.
        let name = name.trim_end_matches('/');
        let name = name.strip_suffix(".crt").unwrap_or(name);
        let named = file_name(name).map(|name| folder.certificate(&name));
        let member =
            MemberAddress::parse(name).map(|member| folder.join(member.host).join(directory::MEMBER_CERT));
        let found: Vec<PathBuf> = [named, member]
            .into_iter()
            .flatten()
            .filter(|file| all.contains(file))
            .collect();
        if found.is_empty() {
            bail!(
                "{} has no certificate or host {name:?}: check the name and --folder, or give no name to renew all",
                folder.path.display()
            );
        }
        wanted.extend(found);
    }
    all.retain(|file| names.is_empty() || wanted.contains(file));
    Ok(all)
}

fn sign(cas: &[FolderCa], file: &Path, now: SystemTime) -> anyhow::Result<String> {
    let chain = ca_certificates(file)?;
    let [certificate] = chain.as_slice() else {
        bail!("it has several certificates: renew each in a file of its own");
    };
    let signer = cas.iter().find(|it| it.ca.has_signed(certificate));
    let signer =
        signer.context("no CA in the folder has signed it: put the certificate and key of its CA there")?;
    Ok(signer.ca.renew(certificate, now)?)
}

/// Copies the file to the first of `FILE.1`, `FILE.2` and so on that does not exist.
fn keep_previous(file: &Path) -> anyhow::Result<PathBuf> {
    let mut names = (1..=PREVIOUS_MAX).map(|number| file.with_extension(format!("crt.{number}")));
    let previous = names.find(|name| name.symlink_metadata().is_err());
    let previous = previous
        .with_context(|| format!("{} has too many previous versions: remove some", file.display()))?;
    let contents = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    write_file(&previous, &contents, false)?;
    Ok(previous)
}
