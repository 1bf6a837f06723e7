//! The process of `python/sink.py`, and the requests that it has recorded.

use std::fs;
use std::path::PathBuf;

use huntlog_jepsen::{NodeSpec, Secrets};
use huntlog_tls::issue::valid_for;
use serde_json::Value;
use tokio::process::{Child, Command};

use super::Stage;
use crate::support::{interpreter, repository};

pub(super) const SECRET: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX";
pub(super) const NEW_SECRET: &str = "whsec_Hx4dHBsaGRgXFhUUExIREA8ODQwLCgkIBwYFBAMCAQA=";

pub(super) struct Sink {
    ip: String,
    dir: PathBuf,
    _process: Child,
}

impl Sink {
    pub(super) async fn start(stage: &Stage) -> Self {
        let (ip, dir) = (stage.ip.clone(), stage.cluster.dir().join("sink"));
        let spec = NodeSpec {
            dir: dir.clone(),
            ..stage.cluster.nodes()[0].spec().clone()
        };
        Secrets::generate(&dir).certify_node(&spec, valid_for(90));
        let process = Command::new(interpreter())
            .arg(repository().join("jepsen-tests/python/sink.py"))
            .args([&ip, "7710", SECRET, NEW_SECRET])
            .current_dir(&dir)
            .kill_on_drop(true)
            .spawn();
        let _process = process.expect("it starts");
        stage
            .until("the sink", async || {
                dir.join("requests.jsonl").exists().then_some(())
            })
            .await;
        Self { ip, dir, _process }
    }

    /// Returns the table of an endpoint that posts to the sink's path `name`, and retries quickly.
    pub(super) fn endpoint(&self, name: &str, more: &str) -> String {
        format!(
            "[[endpoint]]\nname = '{name}'\nurl = 'http://{}:7710/{name}'\nsecret = '{SECRET}'\n\
             allow_http = true\nallow_private = true\nbackoff = '20ms'\nbackoff_max = '500ms'\n{more}\n",
            self.ip
        )
    }

    pub(super) fn set_mode(&self, name: &str, mode: &str) {
        let new = self.dir.join("new");
        fs::write(&new, mode).expect("written");
        fs::rename(new, self.dir.join(format!("{name}.mode"))).expect("renamed");
    }

    /// Returns the requests for the path `name`, having checked their signatures and ids.
    pub(super) fn requests(&self, name: &str) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.join("requests.jsonl")).expect("readable");
        let whole = text
            .split_inclusive('\n')
            .filter(|line| line.ends_with('\n'));
        let requests = whole.map(|line| serde_json::from_str::<Value>(line).expect(line));
        let check = |request: &Value| {
            assert!(request["secrets"][0].is_string(), "{request}");
            let id = request.get("attributes").map(|it| &it["id"]);
            assert!(id.is_none_or(|id| *id == request["id"]), "{request}");
        };
        requests
            .filter(|it| it["name"] == name)
            .inspect(check)
            .collect()
    }

    /// Returns the requests that were accepted, without pings.
    pub(super) fn accepted(&self, name: &str) -> Vec<Value> {
        let mut requests = self.requests(name);
        requests.retain(|it| matches!(it["mode"].as_str(), Some("200" | "slow" | "cut")));
        requests.retain(|it| it["attributes"]["type"] != "huntlog.ping");
        requests
    }

    /// Waits until `count` requests are accepted, and expects no more than that.
    pub(super) async fn receives(&self, stage: &Stage, name: &str, count: usize) -> Vec<Value> {
        let enough = async || Some(self.accepted(name)).filter(|it| it.len() >= count);
        let accepted = stage
            .until(&format!("{count} requests to {name}"), enough)
            .await;
        assert_eq!(accepted.len(), count, "{accepted:#?}");
        accepted
    }
}
