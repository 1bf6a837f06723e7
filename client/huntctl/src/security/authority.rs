//! A CA in a directory: `cert init` and `cert issue`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::launch::{FIRST_ACCESS, tls_configuration};
use huntlog_tls::issue::{Authority, Issued, valid_for};
use huntlog_tls::{Authorities, Certificate, Chain, Holder, in_utc};
use huntlog_util::path::{create_dir, inherit_owner};
use rustix::fs::{Mode, OFlags};
use serde_json::{Value, json};

use super::args::{CA_DAYS, IssueArguments, NodeHosts};
use crate::diagnose::shell_word;
use crate::failure::{Failure, usage};
use crate::output::{self, Format};

const ACCESS_FILE: &str = "access.toml";

/// Returns the files of the certificate and of the key called `stem`.
fn files_of(dir: &Path, stem: &str) -> [PathBuf; 2] {
    ["pem", "key"].map(|extension| dir.join(format!("{stem}.{extension}")))
}

fn stem_of(holder: &Holder) -> String {
    match holder {
        Holder::Node(id) => format!("node{id}"),
        Holder::Client(name) => name.clone(),
    }
}

fn refuse_existing(files: impl IntoIterator<Item = PathBuf>, remedy: &str) -> Result<(), Failure> {
    match files
        .into_iter()
        .find(|file| file.symlink_metadata().is_ok())
    {
        Some(file) => Err(Failure::Usage(format!(
            "{} exists, so nothing was written; {remedy}",
            file.display()
        ))),
        None => Ok(()),
    }
}

/// Writes a certificate and its key. Files that root replaces keep their owner and mode, so that
/// the node can still read them.
fn write_issued(issued: &Issued, dir: &Path, stem: &str) -> Result<(), Failure> {
    let files = files_of(dir, stem).map(|path| (path.metadata().ok(), path));
    issued.write(dir, stem)?;
    for (old, path) in files {
        let set_owner = || {
            if let Some(old) = old.filter(|_| rustix::process::geteuid().is_root()) {
                let file = File::from(rustix::fs::open(&path, OFlags::NOFOLLOW, Mode::empty())?);
                fchown(&file, Some(old.uid()), Some(old.gid()))?;
                file.set_permissions(old.permissions())?;
            }
            inherit_owner(&path)
        };
        let context = format!("setting the owner of {}", path.display());
        set_owner().map_err(Failure::io(context))?;
    }
    Ok(())
}

/// Writes all files of a new cluster into `dir`. Returns the names of the certificates' files,
/// without extensions.
fn write_cluster_files(dir: &Path, nodes: &[NodeHosts], days: u16) -> Result<Vec<String>, Failure> {
    // Generate everything in memory first, so that invalid input leaves no partial set of files.
    let mut holders = BTreeMap::from([(Holder::Client("admin".to_owned()), &[][..])]);
    for NodeHosts { id, hosts } in nodes {
        if holders
            .insert(Holder::Node(*id), hosts.as_slice())
            .is_some()
        {
            return Err(Failure::Usage(format!(
                "node {id} is given twice; list all its hosts at once: --node {id}=HOST,HOST"
            )));
        }
    }
    let (authority, ca) = Authority::generate(valid_for(CA_DAYS))?;
    let mut all = vec![("ca".to_owned(), ca)];
    for (holder, hosts) in holders {
        all.push((
            stem_of(&holder),
            authority.issue(&holder, hosts, valid_for(days))?,
        ));
    }
    let access = dir.join(ACCESS_FILE);
    let files = all.iter().flat_map(|(stem, _)| files_of(dir, stem));
    let remedy = "choose another --dir, or add a certificate with `huntctl cert issue`";
    refuse_existing(files.chain([access.clone()]), remedy)?;

    // The directory is not private: a node has to enter it also where it stays root's.
    create_dir(dir, 0o777).map_err(Failure::io(format!("making {}", dir.display())))?;
    for (stem, issued) in &all {
        write_issued(issued, dir, stem)?;
    }
    fs::write(&access, FIRST_ACCESS)
        .and_then(|()| inherit_owner(&access))
        .map_err(Failure::io(format!("writing {}", access.display())))?;
    Ok(all.into_iter().map(|(stem, _)| stem).collect())
}

pub(super) fn init_directory(
    format: Format,
    dir: &Path,
    nodes: &[NodeHosts],
    days: u16,
) -> Result<(), Failure> {
    let stems = write_cluster_files(dir, nodes, days)?;
    let written = stems.iter().map(|stem| written_json(dir, stem));
    let written: Vec<_> = written.collect::<Result<_, _>>()?;
    let configs: BTreeMap<_, _> = nodes
        .iter()
        .map(|node| (node.id, tls_configuration(dir, node.id)))
        .collect();
    if format == Format::Json {
        return output::json(&json!({
            "certificates": written,
            "access_file": dir.join(ACCESS_FILE).to_string_lossy(),
            "configs": configs,
        }));
    }
    print_written(&written)?;
    for (id, lines) in configs {
        output::lines(&format!("\n# In the configuration of node {id}:\n{lines}"))?;
    }
    let [ca_key, ca, cert, key] = ["ca.key", "ca.pem", "admin.pem", "admin.key"]
        .map(|name| shell_word(&dir.join(name).to_string_lossy()));
    output::lines(&format!(
        "\nKeep {ca_key} off the nodes: it can issue any certificate. To call them as admin:\n  \
         huntctl context add NAME --endpoints HOST:PORT --tls-ca {ca} --tls-cert {cert} --tls-key {key}"
    ))
}

pub(super) fn issue_certificate(format: Format, arguments: IssueArguments) -> Result<(), Failure> {
    let IssueArguments {
        holder,
        dir,
        mut hosts,
        days,
        force,
    } = arguments;

    // Read the CA.
    let [ca, ca_key] = files_of(&dir, "ca");
    if let Some(missing) = [&ca, &ca_key]
        .into_iter()
        .find(|file| matches!(file.try_exists(), Ok(false)))
    {
        return Err(Failure::Usage(format!(
            "{} is missing; name the CA's directory with --dir, or make a CA with `huntctl cert init`",
            missing.display()
        )));
    }
    let authority = Authority::read(&ca, &ca_key)?;
    let ca_end = Authorities::read(&ca)?.bundle.leaf().not_after;

    // Replace only the holder's own files, or damaged ones.
    let stem = stem_of(&holder);
    let files = files_of(&dir, &stem);
    let old = Chain::read(&files[0]).ok();
    match old.as_ref().map(Chain::leaf) {
        Some(old) if old.is_ca || old.holder.as_ref() != Some(&holder) => {
            refuse_existing(
                files,
                &format!("it belongs to {}, so move it away first", old.subject),
            )?;
        }
        _ if !force => refuse_existing(files, "give --force to replace it")?,
        Some(old) if hosts.is_empty() && matches!(holder, Holder::Node(_)) => {
            hosts.clone_from(&old.hosts)
        }
        _ => {}
    }
    match (&holder, hosts.is_empty()) {
        (Holder::Node(_), true) => {
            return usage(
                "a node's certificate must name the hosts that clients and peers connect to; give --host",
            );
        }
        (Holder::Client(_), false) => {
            return usage("only a node's certificate names hosts; leave --host out");
        }
        _ => {}
    }

    // Issue the certificate, and say what to do with it.
    let validity = valid_for(days);
    if validity.end > ca_end {
        let end = in_utc(ca_end);
        output::warn(&[format!(
            "the certificate works only until {end}, when its CA expires"
        )]);
    }
    write_issued(&authority.issue(&holder, &hosts, validity)?, &dir, &stem)?;
    let written = written_json(&dir, &stem)?;
    if format == Format::Json {
        return output::json(&written);
    }
    print_written(&[written])?;
    output::line(&match holder {
        Holder::Node(id) if old.is_some() => {
            format!("Copy both files to node {id}, which needs no restart.")
        }
        Holder::Node(id) => format!("Copy both files, ca.pem and the access file to node {id}."),
        Holder::Client(name) => {
            format!("The nodes' access file needs an identity with name = \"{name}\".")
        }
    })
}

fn written_json(dir: &Path, stem: &str) -> Result<Value, Failure> {
    let [cert, key] = files_of(dir, stem);
    let mut written = certificate_json(Chain::read(&cert)?.leaf());
    written["cert"] = cert.to_string_lossy().into();
    written["key"] = key.to_string_lossy().into();
    Ok(written)
}

fn print_written(written: &[Value]) -> Result<(), Failure> {
    let columns = [
        ("HOLDER", "holder"),
        ("CERTIFICATE", "cert"),
        ("KEY", "key"),
        ("HOSTS", "hosts"),
        ("UNTIL", "not_after"),
    ];
    output::table_of_json(&columns, written)
}

pub(super) fn certificate_json(certificate: &Certificate) -> Value {
    let state = match SystemTime::now() {
        now if now < certificate.not_before => "not yet valid",
        now if now > certificate.not_after => "expired",
        _ => "current",
    };
    json!({
        "holder": if certificate.is_ca { "CA".to_owned() } else { certificate.holder_in_words() },
        "spiffe_id": certificate.spiffe_id,
        "hosts": certificate.hosts,
        "subject": certificate.subject,
        "issuer": certificate.issuer,
        "not_before": in_utc(certificate.not_before),
        "not_after": in_utc(certificate.not_after),
        "state": state,
    })
}
