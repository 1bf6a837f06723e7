//! A receiver with a host name.

use std::time::Duration;

use huntlog_client::event;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use super::pacing::read_request;
use super::{PORT, Stage};
use crate::support::with_name_servers;

#[test]
#[ignore = "scripts/test --all notifier"]
fn slow_lookups_follow_a_receiver_that_moves_between_two_events() {
    with_name_servers(async |servers| {
        servers.silence(1);
        let stage = Stage::start(1, 1, false).await;
        // A look-up takes longer than a request may.
        let table = "[[endpoint]]\nname = 'chat'\nformat = 'slack'\nurl = 'http://chat.test/'\n\
                     allow_http = true\nallow_private = true\ntimeout = '2s'\n";
        stage.configure(PORT, table);
        stage.expect("init", 0, "is created").await;
        let _notifier = stage.run(PORT);
        let listener = TcpListener::bind("0.0.0.0:80").await.expect("a port");
        for ip in ["127.0.0.2", "127.0.0.3"] {
            servers.set("chat.test", ip);
            let before = servers.lookups();
            stage
                .until("two look-ups", async || {
                    (servers.lookups() >= before + 2).then_some(())
                })
                .await;
            stage.append([event::announced("pier", "", ip)]).await;
            let request = tokio::time::timeout(Duration::from_secs(90), read_request(&listener));
            let mut stream = request.await.expect("a delivery");
            let reached = stream.get_ref().local_addr().expect("connected").ip();
            assert_eq!(reached.to_string(), ip);
            let response = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
            stream.write_all(response).await.expect("sent");
        }
    });
}
