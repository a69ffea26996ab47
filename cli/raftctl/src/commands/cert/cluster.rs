//! `cert init` and `cert add`: the credentials of a cluster, with a directory for each of its hosts.

use std::{
    collections::BTreeSet,
    env, fs, iter,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::bail;
use raftlog_tls::{
    ca::{CertificateAuthority, CertificatePurpose},
    directory,
};

use super::{
    host::{DEFAULT_PORT, MemberAddress},
    new_files::NewFiles,
    report::CertReport,
    rules::{self, ADMINISTRATORS, APPLICATIONS},
};
use crate::{
    settings::{
        certificates::{CLIENT_CA, CertificateDirectory, PEER_CA, names, new_ca, read_ca_file, shell_quote},
        credentials::CredentialFlags,
        saved_clusters::{ClusterContextsFile, SavedClusters},
    },
    terminal::failure::CliError,
};

/// The clients of a new cluster.
const ADMIN: &str = "admin";
const APP: &str = "app";
/// The name under which a cluster is saved by default.
const CONTEXT: &str = "cluster";
/// Where the printed commands put the directory on a host, below the user's home.
const HOST_DIRECTORY: &str = "raftlog-tls";

/// Creates everything for a new cluster, and saves it as `context`. After an error, nothing has changed.
pub(super) fn init(
    folder: CertificateDirectory<'_>,
    given: &[MemberAddress],
    context: Option<&str>,
) -> Result<CertReport, CliError> {
    let mut report = CertReport::default();
    let members = distinct(given, &mut report);
    let pairs = [PEER_CA, CLIENT_CA, ADMIN, APP].into_iter();
    let files = pairs.flat_map(|name| [folder.certificate(name), folder.key(name)]);
    let files = files.chain([folder.join(directory::ACCESS)]);
    let paths: Vec<PathBuf> = files
        .chain(hosts(&members).map(|host| folder.join(host)))
        .collect();
    refuse_existing(
        &paths,
        "choose another --folder for a new cluster, or add a host to this one with `raftctl cert add HOST`",
    )
    .map_err(CliError::failed)?;

    let contexts_file = ClusterContextsFile::find_for_writing()?;
    let mut saved = contexts_file.read()?;
    let credentials = admin_credentials(folder)?;
    let name = context_name(&saved, context, &credentials)?;
    let is_replaced = saved.contexts.contains_key(&name);
    let endpoints: Vec<String> = members.iter().map(|member| format!("https://{member}")).collect();
    report
        .notes
        .push(saved.save(&name, endpoints.clone(), Vec::new(), credentials));
    if is_replaced {
        report.notes.push(format!(
            "that replaces the previous {name}, whose files in this folder were gone"
        ));
    }

    let created = create_cluster(folder, &members).map_err(CliError::failed)?;
    contexts_file.write(&saved)?;
    created.keep();

    report.wrote(paths);
    let peers: Vec<String> = (1..)
        .zip(&members)
        .map(|(id, member)| format!("{id}={member}"))
        .collect();
    let peers = peers.join(",");
    copy_step(&mut report, folder, &members);
    for (id, member) in (1..).zip(&members) {
        start_step(&mut report, member, &id.to_string(), &format!("--peer {peers}"));
    }
    let raftctl = raftctl(&saved, Some(&name));
    report.step(
        "Here, wait until the cluster is ready",
        [format!("{raftctl} health --wait")],
    );
    let [ca, certificate, key] = [
        folder.certificate(PEER_CA),
        folder.certificate(APP),
        folder.key(APP),
    ]
    .map(|file| shell_quote(&file));
    let endpoints = shell_quote(Path::new(&endpoints.join(",")));
    report.step(
        "An application needs these addresses and three files, and may submit, read and consume",
        [format!(
            "raftctl --endpoints {endpoints} --cacert {ca} --cert {certificate} --key {key} submit hello"
        )],
    );
    report.peers = Some(peers);
    report.context = Some(name);
    Ok(report)
}

/// Creates the directories of further hosts. After an error, nothing has changed.
pub(super) fn add(folder: CertificateDirectory<'_>, given: &[MemberAddress]) -> anyhow::Result<CertReport> {
    let mut report = CertReport::default();
    let members = distinct(given, &mut report);
    let paths: Vec<PathBuf> = hosts(&members).map(|host| folder.join(host)).collect();
    refuse_existing(
        &paths,
        "copy it to its host, or renew its certificate with `raftctl cert renew HOST`",
    )?;
    let peers = folder.open_ca(PEER_CA)?;
    let client_ca = read_ca_file(&folder.certificate(CLIENT_CA))?;
    let (access, _) = rules::read(folder)?;
    let mut created = NewFiles::default();
    for host in hosts(&members) {
        create_host(
            &mut created,
            &folder.join(host),
            host,
            &peers,
            &client_ca,
            &access,
        )?;
    }
    created.keep();

    report.wrote(paths);
    let entries = fs::read_dir(folder.path).into_iter().flatten().flatten();
    let differences = entries.filter_map(|entry| rules::difference(folder, &folder.join(entry.file_name())));
    report.notes.extend(differences);
    // The saved clusters only improve the advice.
    let saved = ClusterContextsFile::find()
        .and_then(|file| file.read().ok())
        .unwrap_or_default();
    let credentials = admin_credentials(folder).ok();
    let raftctl = raftctl(&saved, credentials.and_then(|own| saved_with(&saved, &own)));
    copy_step(&mut report, folder, &members);
    for member in &members {
        let address = shell_quote(Path::new(&member.to_string()));
        start_step(&mut report, member, "N", &format!("--advertise {member}"));
        report.step(
            "N is a number that no member has had. Here, add the node, and make it a voter",
            [
                format!("{raftctl} member add {address}"),
                format!("{raftctl} member promote N"),
            ],
        );
    }
    Ok(report)
}

/// The addresses in their order, each once.
fn distinct(given: &[MemberAddress], report: &mut CertReport) -> Vec<MemberAddress> {
    let mut members: Vec<MemberAddress> = Vec::new();
    for member in given {
        if members.contains(member) {
            report
                .notes
                .push(format!("{member} is given again, and counts as one member"));
            continue;
        }
        if members.iter().any(|earlier| earlier.host == member.host) {
            report.notes.push(format!(
                "{member} shares the directory of its host: give its servers their own --listen and --http-listen, and its node the \
                 --replicator that fits"
            ));
        }
        members.push(member.clone());
    }
    members
}

/// The hosts in their order, each once.
fn hosts(members: &[MemberAddress]) -> impl Iterator<Item = &str> {
    let mut seen = BTreeSet::new();
    let hosts = members.iter().map(|member| member.host.as_str());
    hosts.filter(move |host| seen.insert(*host))
}

fn refuse_existing(paths: &[PathBuf], advice: &str) -> anyhow::Result<()> {
    match paths.iter().find(|path| path.symlink_metadata().is_ok()) {
        Some(path) => bail!("{} exists, so nothing was written: {advice}", path.display()),
        None => Ok(()),
    }
}

fn create_cluster(folder: CertificateDirectory<'_>, members: &[MemberAddress]) -> anyhow::Result<NewFiles> {
    let peers = new_ca(PEER_CA)?;
    let clients = new_ca(CLIENT_CA)?;
    let client = |name, group| {
        clients.issue_in_group(
            name,
            Some(group),
            &[],
            CertificatePurpose::Client,
            SystemTime::now(),
        )
    };
    let mut created = NewFiles::default();
    if !folder.path.is_dir() {
        created.directory(folder.path)?;
    }
    for (name, pair) in [
        (PEER_CA, peers.pair()),
        (CLIENT_CA, clients.pair()),
        (ADMIN, &client(ADMIN, ADMINISTRATORS)?),
        (APP, &client(APP, APPLICATIONS)?),
    ] {
        created.file(&folder.key(name), pair.key.as_bytes())?;
        created.file(&folder.certificate(name), pair.certificate.as_bytes())?;
    }
    let access = rules::INITIAL.as_bytes();
    created.file(&folder.join(directory::ACCESS), access)?;
    let client_ca = &clients.pair().certificate;
    for host in hosts(members) {
        create_host(&mut created, &folder.join(host), host, &peers, client_ca, access)?;
    }
    Ok(created)
}

/// Creates the directory that `--tls-dir` reads.
fn create_host(
    created: &mut NewFiles,
    path: &Path,
    host: &str,
    peers: &CertificateAuthority,
    client_ca: &str,
    access: &[u8],
) -> anyhow::Result<()> {
    let member = peers.issue(
        host,
        &names(host, &[]),
        CertificatePurpose::Member,
        SystemTime::now(),
    )?;
    created.directory(path)?;
    for (name, contents) in [
        (directory::MEMBER_KEY, member.key.as_bytes()),
        (directory::MEMBER_CERT, member.certificate.as_bytes()),
        (directory::PEER_CA, peers.pair().certificate.as_bytes()),
        (directory::CLIENT_CA, client_ca.as_bytes()),
        (directory::ACCESS, access),
    ] {
        created.file(&path.join(name), contents)?;
    }
    Ok(())
}

fn admin_credentials(folder: CertificateDirectory<'_>) -> Result<CredentialFlags, CliError> {
    CredentialFlags::of_files(
        folder.certificate(PEER_CA),
        folder.certificate(ADMIN),
        folder.key(ADMIN),
    )
    .absolute()
}

/// The saved cluster that has these credentials.
fn saved_with<'a>(saved: &'a SavedClusters, credentials: &CredentialFlags) -> Option<&'a str> {
    let mut contexts = saved.contexts.iter();
    let found = contexts.find(|(_, context)| context.tls == *credentials);
    found.map(|(name, _)| name.as_str())
}

/// The name for a new cluster. It is free, or that of a cluster with the same files: these do not exist, so that one is of no use.
fn context_name(
    saved: &SavedClusters,
    chosen: Option<&str>,
    credentials: &CredentialFlags,
) -> Result<String, CliError> {
    let is_free = |name: &str| saved.contexts.get(name).is_none_or(|it| it.tls == *credentials);
    match chosen.or_else(|| saved_with(saved, credentials)) {
        Some(name) if is_free(name) => Ok(name.to_owned()),
        Some(name) => Err(CliError::failed(format!(
            "a cluster is saved as {name}, so nothing was written: choose another --context, or run `raftctl context remove {name}`"
        ))),
        None => {
            let numbered = (2..=saved.contexts.len() + 1).map(|number| format!("{CONTEXT}-{number}"));
            let mut names = iter::once(CONTEXT.to_owned()).chain(numbered);
            Ok(names
                .find(|name| is_free(name))
                .expect("there are more names than clusters"))
        }
    }
}

/// The beginning of a command for the saved cluster with this name.
fn raftctl(saved: &SavedClusters, name: Option<&str>) -> String {
    let variables = [
        "RAFTCTL_ENDPOINTS",
        "RAFTCTL_CONTEXT",
        "RAFTCTL_CACERT",
        "RAFTCTL_CERT",
    ];
    let is_overridden = variables.iter().any(|variable| env::var_os(variable).is_some());
    match name {
        Some(name) if is_overridden || saved.current.as_deref() != Some(name) => {
            ["raftctl", "--context", name].join(" ")
        }
        _ => "raftctl".to_owned(),
    }
}

fn copy_step(report: &mut CertReport, folder: CertificateDirectory<'_>, members: &[MemberAddress]) {
    let mut seen = BTreeSet::new();
    let commands = members
        .iter()
        .filter(|member| seen.insert(&member.host))
        .map(|member| {
            // Without a slash before it, scp takes a colon for the end of a host.
            let from = shell_quote(&folder.path.join(&member.host));
            let to = shell_quote(Path::new(&format!(
                "{}:{HOST_DIRECTORY}",
                member.bracketed_host()
            )));
            format!("scp -rp {from} {to}")
        });
    report.step(
        "Copy each directory to its host, where the user of the servers has to own it. The keys of the CAs stay here",
        commands,
    );
}

/// `address` is the flag, with its value, by which the node knows its address.
fn start_step(report: &mut CertReport, member: &MemberAddress, id: &str, address: &str) {
    let mut words: Vec<String> = address.split(' ').map(str::to_owned).collect();
    if member.port != DEFAULT_PORT {
        words.extend(["--listen".to_owned(), format!("[::]:{}", member.port)]);
    }
    let words: Vec<String> = words.iter().map(|word| shell_quote(Path::new(word))).collect();
    let node = format!("raft-node --id {id} --tls-dir {HOST_DIRECTORY}");
    report.step(
        format!("On {}, start", member.host),
        [
            format!("raft-replicator --id {id} --tls-dir {HOST_DIRECTORY}") + " &",
            format!("{node} {} &", words.join(" ")),
        ],
    );
}
