//! Tests of settings that cannot work.

use std::path::PathBuf;
use std::time::Duration;

use huntlog_client::{Client, ClientOptions, Delivery, Done, Tls, WorkerOptions};

use crate::peer::Peers;

#[test]
fn pem_text_in_place_of_a_path_stays_out_of_the_error() {
    let pem = PathBuf::from("-----BEGIN PRIVATE KEY-----\nSECRET\n-----END PRIVATE KEY-----");
    for (ca, own) in [
        (pem.clone(), None),
        ("ca.pem".into(), Some((pem.clone(), "own.key".into()))),
        ("ca.pem".into(), Some(("own.pem".into(), pem.clone()))),
    ] {
        let error = Tls::from_files(ca, own).unwrap_err();
        let text = format!("{error} {error:?}");
        assert!(text.contains("PEM text") && !text.contains("SECRET"));
    }
}

#[tokio::test]
async fn a_worker_whose_handlers_get_no_time_is_refused() {
    let peers = Peers::start(1);
    let client = Client::connect(peers.addresses(), ClientOptions::default()).expect("valid");
    let options = WorkerOptions {
        handler_timeout: Duration::ZERO,
        ..WorkerOptions::default()
    };
    let worker = client.worker("g", options);
    let ended = worker.run(async |_: Delivery| Ok(Done::default())).await;
    let error = ended.unwrap_err().to_string();
    assert!(error.contains("handler_timeout"), "{error}");
}
