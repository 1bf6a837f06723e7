//! An independent TLS library: OpenSSL makes a cluster's certificates, and connects to it.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use huntlog_jepsen::Cluster;
use tokio::process::Command;
use tokio::time::timeout;

use crate::security::startup::{check_says, prepare_with_files};
use crate::support::{Answer, assert_contains, huntctl, require, start_nodes, succeed};

/// A script that replaces the certificates of a secured cluster by those that a company might
/// have: RSA keys, an intermediate CA, and a client with only a common name. The arguments are
/// the nodes' IP addresses.
const CERTIFY: &str = r#"
issue() {
    file=$1 name=$2; shift 2
    openssl genrsa -traditional -out $file.key 2048
    openssl req -config /dev/null -x509 -days 90 -key $file.key -out $file.pem \
        -subj /O=Company/CN=$name "$@"
}
leaf() {
    issue "$@" -CA middle.pem -CAkey middle.key -addext basicConstraints=CA:false
    cat middle.pem >>$1.pem
}
issue ca top -addext basicConstraints=critical,CA:true
issue middle middle -CA ca.pem -CAkey ca.key -addext basicConstraints=critical,CA:true
leaf root root
id=0
for ip; do
    id=$((id + 1))
    leaf ../node$id/node node -addext subjectAltName=IP:$ip,URI:huntlog:node/$id
    cp ca.pem ../node$id
done
"#;
const VERSION_1: &str = "-----BEGIN CERTIFICATE-----
MIIBGDCBvwIUbngikO0Azdc9e+LiXL7QJhJ0dE8wCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb2xkMCAXDTI2MTIyNjIwMjIzM1oYDzIxMjYxMjAyMjAyMjMzWjAOMQww
CgYDVQQDDANvbGQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAARFkBoG8eJpz7Qo
HDtEjeeKpnLiKzQqiffPxH5xm7ePX9kL2/gqPfygEwiWYXMViPT+SRYYV5ZckCQV
hWcM1DtQMAoGCCqGSM49BAMCA0gAMEUCIQC7f7dgufnZNxin9KFgPkBuhwA7f7OT
3MJ4LIFMHQEfWAIgczwNPMvGlCPYaAj9IcYbSeNBIFiEa9GrwB6hIYnXFiw=
-----END CERTIFICATE-----
";
const AS_ROOT: &str = "-cert root.pem -key root.key -cert_chain middle.pem";
/// A whole HTTP/2 connection: the preface, SETTINGS, a PING that the server echoes, and GOAWAY.
const PING: &str = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
    \0\0\x08\x06\0\0\0\0\0ping-you\
    \0\0\x08\x07\0\0\0\0\0\0\0\0\0\0\0\0\0";

/// Sends `text` by `openssl s_client`, and returns all output up to the end of the connection.
async fn s_client(dir: &Path, address: &str, flags: &str, text: &str) -> String {
    fs::write(dir.join("input"), text).expect("written");
    let running = Command::new("openssl")
        .args(["s_client", "-ign_eof", "-connect", address])
        .args(["-CAfile", "ca.pem", "-verify_return_error"])
        .args(flags.split(' '))
        .current_dir(dir)
        .stdin(File::open(dir.join("input")).expect("opened"))
        .kill_on_drop(true)
        .output();
    let ended = timeout(Duration::from_secs(30), running).await;
    let output = ended.expect("the node closes").expect("openssl starts");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

async fn require_openssl() {
    let help = Command::new("openssl")
        .args(["req", "-help"])
        .output()
        .await;
    let can_sign = help.is_ok_and(|help| String::from_utf8_lossy(&help.stderr).contains("-CAkey"));
    require((!can_sign).then_some("OpenSSL 3 is not installed"));
}

#[tokio::test]
async fn a_ca_with_an_unsupported_key_is_named_as_the_cause() {
    const CERTIFY: &str = "
        req() { openssl req -config /dev/null -x509 -days 9 -nodes \"$@\"; }
        req -newkey $1 -keyout ca.key -out ca.pem -subj /CN=ca -addext basicConstraints=critical,CA:true
        req -key node.key -out node.pem -subj /CN=node -CA ca.pem -CAkey ca.key \
            -addext basicConstraints=CA:false -addext subjectAltName=IP:$2,URI:huntlog:node/1";
    require_openssl().await;
    for key in ["ec -pkeyopt ec_paramgen_curve:P-521", "rsa-pss"] {
        let (cluster, _) = prepare_with_files(1, "required");
        let spec = cluster.nodes()[0].spec();
        let mut certify = Command::new("sh");
        certify.args(["-ec", CERTIFY, "certify", key, &spec.ip]);
        certify.current_dir(&spec.dir);
        succeed(certify).await;
        check_says(
            &cluster,
            2,
            &["algorithm that is not supported", "use a CA"],
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clients_certificate_works_or_its_fault_is_named_in_plain_words() {
    const CERTIFY: &str = r#"
        req() { file=$1; shift; openssl req -config /dev/null -x509 -days 9 -nodes -newkey ec \
            -pkeyopt ec_paramgen_curve:P-256 -keyout $file.key -out $file.pem "$@"; }
        leaf() { req "$@" -addext basicConstraints=CA:false; }
        by='-CA ca.pem -CAkey ca.key'
        leaf spiffe -subj /O=SPIRE $by -addext subjectAltName=URI:spiffe://example.org/game
        leaf both -subj /CN=host $by -addext subjectAltName=URI:spiffe://example.org/game
        leaf named -subj /CN=root $by -addext subjectAltName=URI:spiffe://example.org/other
        leaf posing -subj '/CN=spiffe:\/\/example.org\/game' $by
        leaf wild -subj /CN=wild $by -addext 'subjectAltName=DNS:*.example'
        leaf long -subj /CN=root $by -sha512
        req own -subj /CN=root -addext basicConstraints=critical,CA:true
        req middle -subj /CN=middle $by -addext basicConstraints=critical,CA:true
        leaf alone -subj /CN=root -CA middle.pem -CAkey middle.key
        cat ca.pem middle.pem alone.pem > reversed.pem; cp alone.key reversed.key
        openssl pkey -in alone.key -aes256 -passout pass:secret -out locked.key; cp alone.pem locked.pem"#;
    require_openssl().await;
    let mut cluster = Cluster::prepare(1, "").expect("files");
    let secrets = cluster.secure("[[identity]]\nname = 'spiffe://example.org/game'\nroles = []");
    let mut certify = Command::new("sh");
    certify
        .args(["-ec", CERTIFY])
        .current_dir(secrets.file("."));
    succeed(certify).await;
    // An X.509 version 1 certificate, which newer releases of OpenSSL do not make.
    fs::write(secrets.file("old.pem"), VERSION_1).expect("written");
    fs::copy(secrets.file("alone.key"), secrets.file("old.key")).expect("copied");
    start_nodes(&mut cluster).await;

    for (name, status, words) in [
        ("spiffe", 0, "as `spiffe://example.org/game`"),
        ("both", 0, "as `spiffe://example.org/game`"),
        ("named", 0, "as `root`"),
        ("reversed", 0, "as `root`"),
        ("posing", 3, "no identity can have the certificate's name"),
        (
            "wild",
            3,
            "no identity can have the certificate's name `*.example`",
        ),
        ("long", 3, "ECDSA with SHA-512"),
        ("own", 3, "is self-signed"),
        ("alone", 3, "followed by its intermediate CAs"),
        ("locked", 2, "the key is encrypted"),
        ("old", 2, "X.509 version 1"),
    ] {
        let mut command = huntctl(&cluster.endpoints());
        command
            .args(secrets.flags(name))
            .args(["cert", "check", &cluster.endpoints()[0]]);
        let answer = Answer::of(&mut command).await;
        assert_eq!(answer.status, status, "{name}: {}", answer.text());
        assert_contains!(answer.text(), words);
    }
    let log = cluster.node(1).log();
    assert!(
        !log.contains("OtherError") && !log.contains("AlgorithmContext"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openssl_certificates_and_handshakes_interoperate() {
    require_openssl().await;
    let mut cluster = Cluster::prepare(2, "").expect("files");
    let dir = cluster.secure("").file(".");
    let certifying = Command::new("sh")
        .args(["-ec", CERTIFY, "certify"])
        .args(cluster.nodes().iter().map(|node| &node.spec().ip))
        .current_dir(&dir)
        .output();
    let certified = certifying.await.expect("sh starts");
    assert!(certified.status.success(), "{certified:?}");

    // This tests all certificates: the two nodes become ready only if each accepts the other, and
    // they report their readiness only to an authenticated client.
    start_nodes(&mut cluster).await;

    let spec = cluster.nodes()[0].spec();
    let (client, peer) = (spec.client_address(), spec.peer_address());
    for version in ["-tls1_2", "-tls1_3"] {
        let flags = format!("{version} -alpn h2 -sess_out session {AS_ROOT}");
        let output = s_client(&dir, &client, &flags, PING).await;
        for part in ["depth=2", "RSA-PSS", "ALPN protocol: h2", "ping-you"] {
            assert!(output.contains(part), "no {part} in {output}");
        }
        assert!(!dir.join("session").exists(), "it can be resumed: {output}");
    }
    let output = s_client(&dir, &peer, "-tls1_3", PING).await;
    assert_contains!(output, "alert certificate required");
    let output = s_client(&dir, &peer, AS_ROOT, PING).await;
    assert!(
        output.contains("depth=2") && !output.contains("ping-you"),
        "{output}"
    );
    let scrape = "GET /metrics HTTP/1.0\r\n\r\n";
    let output = s_client(&dir, &spec.admin_address(), AS_ROOT, scrape).await;
    assert_contains!(output, r#"{port="peer",result="wrong_identity"} 1"#);
}
