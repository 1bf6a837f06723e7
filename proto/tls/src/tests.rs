use std::fs;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, KeyPair, SanType};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

use super::issue::{Authority, valid_for};
use super::*;

/// A directory with two CAs, and certificates of every kind.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let [ours, other] = ["ca", "other-ca"].map(|name| {
            let (_, issued) = Authority::generate(valid_for(9)).expect("made");
            issued.write(dir.path(), name).expect("written");
            let file = |extension| dir.path().join(name).with_extension(extension);
            Authority::read(&file("pem"), &file("key")).expect("read")
        });
        let (now, day) = (SystemTime::now(), Duration::from_hours(24));
        for (name, ca, holder, validity) in [
            ("node", &ours, "node/3", valid_for(1)),
            ("client", &ours, "client/a", valid_for(1)),
            ("foreign", &other, "node/3", valid_for(1)),
            ("expired", &ours, "node/3", now - 2 * day..now - day),
            ("early", &ours, "node/3", now + day..now + 2 * day),
        ] {
            let issued = ca.issue(&holder.parse().expect("a holder"), &["n3", "::1"], validity);
            issued
                .expect("made")
                .write(dir.path(), name)
                .expect("written");
        }
        Self(dir)
    }

    fn keys(&self, cert: &str, key: &str) -> Result<Keys, FileError> {
        let dir = self.0.path();
        Keys::read(
            &dir.join(format!("{cert}.pem")),
            &dir.join(format!("{key}.key")),
        )
    }

    fn authorities(&self, file: &str) -> Result<Authorities, FileError> {
        Authorities::read(&self.0.path().join(file))
    }
}

#[tokio::test]
async fn both_ends_learn_why_a_handshake_fails() {
    use Refused::{Expired, NoCertificate, Protocol, UnknownCa, WrongName};
    let files = Files::new();
    let ca = files.authorities("ca.pem").expect("a CA");
    for (server, client, host, counted, told) in [
        ("node", "client", "[::1]", None, "node/3"),
        ("node", "none", "n3", Some(NoCertificate), "--tls-cert"),
        (
            "node",
            "foreign",
            "n3",
            Some(UnknownCa),
            "not know the CA of",
        ),
        (
            "node",
            "expired",
            "n3",
            Some(Expired),
            "expired.pem expired on 20",
        ),
        (
            "node",
            "early",
            "n3",
            Some(Expired),
            "early.pem is not valid before",
        ),
        (
            "node",
            "client",
            "n4",
            Some(WrongName),
            "names the hosts [n3, ",
        ),
        (
            "foreign",
            "client",
            "n3",
            Some(UnknownCa),
            "not issued by a CA in",
        ),
        (
            "expired",
            "client",
            "n3",
            Some(Expired),
            "certificate expired on",
        ),
        (
            "client",
            "client",
            "n3",
            Some(Protocol),
            "cannot be used here",
        ),
    ] {
        let (near, far) = tokio::io::duplex(1 << 16);
        let keys = files.keys(server, server).expect("keys");
        let accepting = acceptor(&keys, &ca, ClientCertificates::Required, &["h2"]).accept(far);
        let serving = async { accepting.await?.write_all(b"settings").await };
        let connector = Connector::new(ca.clone(), files.keys(client, client).ok());
        let (served, dialled) = tokio::join!(serving, connector.connect(host, near));
        let words = match dialled {
            Ok((stream, chain)) => {
                let group = stream.get_ref().1.negotiated_key_exchange_group();
                assert_eq!(group.map(|it| it.name()), Some(rustls::NamedGroup::X25519));
                chain.leaf().holder_in_words()
            }
            Err(error) => TlsRefused::within(&error).expect("refused").to_string(),
        };
        assert!(words.contains(told), "{words}");
        assert_eq!(
            served.as_ref().err().and_then(Refused::of),
            counted,
            "{words}"
        );
    }
}

#[test]
fn a_wrong_file_is_named_with_its_fault() {
    let files = Files::new();
    let whole = fs::read(files.0.path().join("ca.pem")).expect("read");
    let torn = [&whole, &whole[..whole.len() / 2]].concat();
    fs::write(files.0.path().join("torn.pem"), torn).expect("written");
    for (error, told) in [
        (
            files.keys("node", "client").err(),
            "client.key: this key does not fit",
        ),
        (
            files.keys("node", "none").err(),
            "none.key: it cannot be read",
        ),
        (
            files.authorities("ca.key").err(),
            "ca.key: it holds no certificate",
        ),
        (files.authorities("node.pem").err(), "is not a CA's"),
        (
            files.authorities("torn.pem").err(),
            "torn.pem: a certificate in it is cut",
        ),
        (
            files.authorities("/dev/zero").err(),
            "larger than the limit of 1 MiB",
        ),
    ] {
        let error = error.expect(told).to_string();
        assert!(error.contains(told), "{error}");
    }
}

#[test]
fn only_a_single_exact_uri_identifies_a_node() {
    for (names, holder) in [
        (&["host", "huntlog:node/3"][..], "node/3"),
        (&["huntlog:client/node/3"], "client/node/3"),
        (&["spiffe://x/node/3", "first", "second"], "client/first"),
        (&[], "client/huntlog:node/3"),
        (&["host", "huntlog:node/03"], "nobody"),
        (&["huntlog:node/3/"], "nobody"),
        (&["huntlog:node/3", "huntlog:client/a"], "nobody"),
    ] {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(DnType::CommonName, "huntlog:node/3");
        for name in names {
            let kind = if name.contains(':') {
                SanType::URI
            } else {
                SanType::DnsName
            };
            params
                .subject_alt_names
                .push(kind((*name).try_into().expect("ASCII")));
        }
        let signed = params.self_signed(&KeyPair::generate().expect("a key"));
        let chain = Chain::parse(&[signed.expect("signed").into()]).expect("parsed");
        assert_eq!(chain.leaf().holder_in_words(), holder, "{names:?}");
    }
}

#[test]
fn issued_keys_are_p256() {
    let files = Files::new();
    for file in ["ca.key", "node.key"] {
        let pem = fs::read_to_string(files.0.path().join(file)).expect("read");
        let key = KeyPair::from_pem(&pem).expect("a key");
        assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[tokio::test]
async fn a_ca_that_expires_after_loading_is_no_longer_trusted() {
    let files = Files::new();
    let (mut ca, keys) = (
        files.authorities("ca.pem").expect("a CA"),
        files.keys("node", "node"),
    );
    let chain = Chain::read(&files.0.path().join("node.pem")).expect("a chain");
    ca.verify_chain(&chain, Side::Client).expect("trusted");
    let accepting = acceptor(
        &keys.expect("keys"),
        &ca,
        ClientCertificates::Optional,
        &["h2"],
    );

    ca.bundle.0[0].not_after = SystemTime::now() - Duration::from_secs(1);
    let fault = ca.verify_chain(&chain, Side::Client).expect_err("expired");
    assert!(fault.contains("CA that expired on"), "{fault}");
    let (near, far) = tokio::io::duplex(1 << 16);
    let serving = async { accepting.accept(far).await?.write_all(b"settings").await };
    let connector = Connector::new(ca, None);
    let (_, dialled) = tokio::join!(serving, connector.connect("n3", near));
    assert!(dialled.is_err_and(|error| error.to_string().contains(&fault)));
}

#[test]
fn pem_file_variants_load_fully_or_report_their_fault() {
    let files = Files::new();
    let text = |name: &str| fs::read_to_string(files.0.path().join(name)).expect("read");
    let (one, other) = (text("ca.pem"), text("other-ca.pem"));
    let read = |bytes: Vec<u8>| {
        fs::write(files.0.path().join("bundle.pem"), bytes).expect("written");
        let read = files.authorities("bundle.pem");
        read.map(|it| it.bundle.certificates().len())
            .map_err(|it| it.fault)
    };
    for bundle in [
        format!("{}{other}", one.trim_end()),
        format!("\u{feff}{one}\u{feff}{other}"),
        format!("ca: |\n{one}{other}").replace('\n', "\n    "),
        format!("{one}{other}").replace('\n', "\r"),
        format!("{one}# {}\n{other}", one.replace('\n', "\n# ")),
    ] {
        assert_eq!(read(bundle.clone().into()), Ok(2), "{bundle}");
    }
    let marked = format!("\u{feff}{one}");
    assert_eq!(
        read(marked.encode_utf16().flat_map(u16::to_le_bytes).collect()),
        Ok(1)
    );
    assert_eq!(read([b"Zo\xeb's CA\n", one.as_bytes()].concat()), Ok(1));
    let der = Chain::read(&files.0.path().join("ca.pem"))
        .expect("read")
        .leaf()
        .der();
    let skipped = format!("line {}", one.lines().count() + 1);
    for (bundle, told) in [
        (
            (one.clone() + &other.replace("CERT", "TRUSTED CERT")).into(),
            skipped.as_str(),
        ),
        (format!("{one}{other:?}").into(), &skipped),
        (der.to_vec(), "DER"),
    ] {
        let fault = read(bundle).expect_err(told);
        assert!(fault.contains(told), "{fault}");
    }

    fs::write(files.0.path().join("reversed.pem"), one + &text("node.pem")).expect("written");
    let keys = files.keys("reversed", "node").expect("the leaf is found");
    assert_eq!(keys.chain.leaf().holder, Some(Holder::Node(3)));
}

#[test]
fn the_expiry_warning_is_limited_to_a_share_of_the_lifetime() {
    let files = Files::new();
    let mut leaf = files
        .keys("node", "node")
        .expect("keys")
        .chain
        .leaf()
        .clone();
    let (now, hours) = (SystemTime::now(), Duration::from_hours);
    for (past, left, is_near) in [
        (0, 24, false),
        (19, 5, false),
        (21, 3, true),
        (8_000, 400, false),
        (8_000, 300, true),
    ] {
        (leaf.not_before, leaf.not_after) = (now - hours(past), now + hours(left));
        assert_eq!(
            leaf.ends_within(14.0 * 86_400.0, 1.0 / 6.0),
            is_near,
            "{past}, {left}"
        );
    }
}

#[test]
fn a_cross_signed_root_counts_only_if_the_path_needs_it() {
    let files = Files::new();
    let issue = |name: &str, issuer: &str, days: u64| {
        let params_of = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            params.not_after = (SystemTime::now() + Duration::from_hours(24 * days)).into();
            params
        };
        let key = KeyPair::generate().expect("a key");
        let issuer = rcgen::Issuer::new(params_of(issuer), &key);
        params_of(name).signed_by(&key, &issuer).expect("signed")
    };
    for (trusted, intermediate_days, expected) in [
        (issue("root", "root", 900), 200, "CN=leaf"),
        (issue("root", "root", 900), 5, "CN=intermediate"),
        (issue("intermediate", "root", 200), 200, "CN=leaf"),
        (issue("old root", "old root", 900), 200, "CN=root"),
    ] {
        let chain = [
            issue("leaf", "intermediate", 115),
            issue("intermediate", "root", intermediate_days),
            issue("root", "old root", 0),
        ];
        let chain = Chain::parse(&chain.map(Into::into)).expect("a chain");
        fs::write(files.0.path().join("trusted.pem"), trusted.pem()).expect("written");
        let authorities = files.authorities("trusted.pem").expect("a CA");
        assert_eq!(authorities.first_to_expire(&chain).subject, expected);
    }
}
