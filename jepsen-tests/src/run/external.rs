//! A run against the user's own cluster, while the user injects the faults.

use std::error::Error;
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use huntlog_client::proto::ReadRequest;
use huntlog_client::{Client, Start, Tls, Token};
use huntlog_tls::{Authorities, Connector, Keys};
use tokio::time::{Instant, sleep};

use super::final_checks::{Deadlines, writable};
use super::{Finding, Load, Plan, RunError, Stage, Summary, Target, Workload};
use crate::history::{Fault, Phase, UNFINISHED};
use crate::interrupt::Interrupts;

const NOT_RUN: [&str; 2] = [
    "the check of the nodes' logs and exit statuses",
    "the comparison of the nodes' digests (I7)",
];
/// The most operations of a run. Its hunts then fill at most a fifth of a partition's limit.
const OPERATIONS_MAX: u64 = 2_000_000;

#[derive(Debug, Args)]
#[group(requires = "endpoints", conflicts_with_all = ["nemesis", "nodes", "partitions", "loopback", "tls"])]
pub(crate) struct External {
    /// The nodes of a running cluster. The harness then starts no node, and injects no fault.
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The CA that has certified those nodes. It turns TLS on.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// The clients' certificate.
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    tls_cert: Option<PathBuf>,
    /// The key of that certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The clients' token.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl External {
    /// Carries out `plan`, and writes the results.
    pub(crate) fn execute(self, plan: Plan, interrupts: &Interrupts) -> Result<Summary, RunError> {
        super::create_empty(&plan.out)?;
        super::runtime()?.block_on(async {
            let (stage, mut load) = tokio::select! {
                interrupted = interrupts.wait() => return Err(interrupted.into()),
                started = self.start(plan) => started.map_err(|why| RunError::External(why.to_string()))?,
            };
            let mut findings = tokio::select! {
                _ = interrupts.wait() => vec![Finding::NotLive("the run was interrupted".to_owned())],
                findings = perform(&stage, &mut load) => findings,
            };
            // Only the user knows whether the faults were healed, so a stall is no violation.
            for stall in findings.extract_if(.., |finding| matches!(finding, Finding::NotLive(_))) {
                stage.recorder.fault(Fault {
                    name: UNFINISHED.to_owned(),
                    phase: Phase::Stop,
                    nodes: Vec::new(),
                    detail: Some(stall.to_string()),
                });
            }
            super::conclude(&stage, findings, &NOT_RUN)
        })
    }

    /// Checks the plan, the nodes and the right to read before it writes anything.
    async fn start(self, mut plan: Plan) -> Result<(Arc<Stage>, Load), Box<dyn Error>> {
        use Workload::{Claim, Log, Mixed, Sessions};
        if !matches!(plan.workload, Log | Claim | Sessions | Mixed) {
            return Err("--endpoints takes the workloads log, claim, sessions and mixed".into());
        }
        if u64::from(plan.rate) * plan.time.as_secs() > OPERATIONS_MAX {
            return Err(format!("--rate times --time must be at most {OPERATIONS_MAX}").into());
        }
        let mut target = self.read_credentials()?;
        // The prefix does not depend on the seed, which a second run may repeat.
        target.prefix = format!("jepsen-{:08x}-", rand::random::<u32>());
        let client = Client::connect(&self.endpoints, target.options.clone())?;
        let mut cluster_id = None;
        for endpoint in &self.endpoints {
            let mut options = target.options.clone();
            options.follow_leader = false;
            let node = Client::connect([endpoint], options)?;
            let status = node.status().await;
            let status = status.map_err(|error| format!("{endpoint}: {error}"))?;
            if *cluster_id.get_or_insert(status.cluster_id.clone()) != status.cluster_id {
                return Err(format!("{endpoint} is not in the first endpoint's cluster").into());
            }
            let address = node.known_nodes().remove(0);
            target.nodes.push((status.node_id, address));
        }
        plan.nodes = target.nodes.len() as u64;
        plan.partitions = client.partitions().await?;
        plan.tls = self.tls_ca.is_some();
        for partition in 0..plan.partitions {
            let client = client.at(partition);
            let mut subscription = client.subscribe(Start::End, None);
            subscription.next_page().await?;
            let from_offset = subscription.next_offset().expect("a page has arrived");
            // The role `public` may subscribe, but not read.
            let request = ReadRequest {
                from_offset,
                ..ReadRequest::default()
            };
            client.read(request).next_page().await?;
            target.first_offsets.push(from_offset);
        }
        let stage = Stage::new(plan, target, Instant::now())?;
        let load = Load::start(&stage).await?;
        Ok((stage, load))
    }

    fn read_credentials(&self) -> Result<Target, Box<dyn Error>> {
        let mut target = Target::default();
        if let Some(ca) = &self.tls_ca {
            let own = self.tls_cert.clone().zip(self.tls_key.clone());
            target.options.tls = Some(Tls::from_files(ca, own.clone())?);
            let keys = own.map(|(cert, key)| Keys::read(&cert, &key)).transpose()?;
            target.connector = Some(Connector::new(Authorities::read(ca)?, keys));
        }
        if let Some(path) = &self.token_file {
            // The error omits the path, which may be a token that was given by mistake.
            let text = fs::read_to_string(path).map_err(RunError::io("--token-file"))?;
            target.options.token = Some(Token::new(&text)?);
            target.authorization = Some(format!("Bearer {}", text.trim()).parse()?);
        }
        Ok(target)
    }
}

async fn perform(stage: &Arc<Stage>, load: &mut Load) -> Vec<Finding> {
    // An error here means that nobody reads standard error.
    let tell = |text: &str| drop(writeln!(io::stderr(), "huntlog-jepsen: {text}"));
    let prefix = &stage.target.prefix;
    tell(&format!("the workload has started, on the hunts {prefix}*"));
    sleep(stage.plan.time).await;
    tell("the workload has ended; heal all faults now");
    let Deadlines { live, read } = Deadlines::from_now(&stage.plan);
    let (of_clients, of_nodes) = tokio::join!(load.finish(stage, live), writable(stage, live));
    [of_clients, of_nodes, load.drain(stage, read).await].concat()
}
