//! An independent TLS library: OpenSSL makes a cluster's certificates, and connects to it.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use huntlog_jepsen::Cluster;
use tokio::process::Command;
use tokio::time::timeout;

use crate::disk_faults::is_possible;
use crate::security::startup::{check_says, prepare_with_files};
use crate::support::succeed;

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

async fn has_openssl() -> bool {
    let help = Command::new("openssl")
        .args(["req", "-help"])
        .output()
        .await;
    let can_sign = help.is_ok_and(|help| String::from_utf8_lossy(&help.stderr).contains("-CAkey"));
    is_possible((!can_sign).then_some("OpenSSL 3 is not installed"))
}

#[tokio::test]
async fn a_ca_with_an_unsupported_key_is_named_as_the_cause() {
    const CERTIFY: &str = "
        req() { openssl req -config /dev/null -x509 -days 9 -nodes \"$@\"; }
        req -newkey $1 -keyout ca.key -out ca.pem -subj /CN=ca -addext basicConstraints=critical,CA:true
        req -key node.key -out node.pem -subj /CN=node -CA ca.pem -CAkey ca.key \
            -addext basicConstraints=CA:false -addext subjectAltName=IP:$2,URI:huntlog:node/1";
    if !has_openssl().await {
        return;
    }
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
async fn certificates_and_handshakes_of_openssl_are_understood() {
    if !has_openssl().await {
        return;
    }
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
    cluster.start_all().expect("started");
    cluster.wait_ready().await.expect("ready");

    let spec = cluster.nodes()[0].spec();
    let (client, peer) = (spec.client_address(), spec.peer_address());
    for version in ["-tls1_2", "-tls1_3"] {
        let flags = format!("{version} -alpn h2 -sess_out session {AS_ROOT}");
        let said = s_client(&dir, &client, &flags, PING).await;
        for part in ["depth=2", "RSA-PSS", "ALPN protocol: h2", "ping-you"] {
            assert!(said.contains(part), "no {part} in {said}");
        }
        assert!(!dir.join("session").exists(), "it can be resumed: {said}");
    }
    let said = s_client(&dir, &peer, "-tls1_3", PING).await;
    assert!(said.contains("alert certificate required"), "{said}");
    let said = s_client(&dir, &peer, AS_ROOT, PING).await;
    assert!(
        said.contains("depth=2") && !said.contains("ping-you"),
        "{said}"
    );
    let scrape = "GET /metrics HTTP/1.0\r\n\r\n";
    let said = s_client(&dir, &spec.admin_address(), AS_ROOT, scrape).await;
    assert!(
        said.contains(r#"{port="peer",result="wrong_identity"} 1"#),
        "{said}"
    );
}
