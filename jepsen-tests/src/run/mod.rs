//! A run against real processes: a workload, a nemesis, and a verdict.

mod data;
mod error;
pub(crate) mod expected_failures;
mod external;
mod faults;
mod final_checks;
mod finding;
mod journal;
mod links;
mod members;
mod minimum;
mod nemesis;
mod plan;
mod prepare;
mod relay;
mod report;
mod requirements;
mod stage;
mod target;
mod workload;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use huntlog_client::{Client, ClientOptions};
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::time::Instant;

pub use error::{RunError, SetupError};
pub(crate) use external::External;
pub use faults::{Fault, Mix, Nemesis};
pub use finding::Finding;
pub use links::{LinkError, Links};
pub(crate) use nemesis::STOPPED;
pub use plan::{Plan, Workload};
pub use report::{Outcome, Spread, Summary};

use crate::check::judge;
use crate::disk::LoopDisk;
use crate::interrupt::Interrupts;
use crate::network::Network;
use data::NodeData;
use expected_failures::ExpectedFailures;
use final_checks::Deadlines;
use journal::Journal;
use members::Replacer;
use nemesis::Injector;
use prepare::Prepared;
use stage::Stage;
use target::Target;
use workload::Load;

/// The time-out for a membership change, which waits for disks and possibly for dead
/// nodes.
const MEMBER_ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Carries out `plan` and writes the results. Everything else that the run creates is
/// removed when the run ends, even if a signal ends it.
///
/// # Errors
/// When this machine lacks a requirement, or the run could not be carried out. Findings
/// are not an error: they are in the summary.
///
/// # Panics
/// When the run panics.
pub fn execute(plan: Plan, interrupts: &Interrupts) -> Result<Summary, RunError> {
    interrupts.check()?;
    if let Some(missing) = plan.missing() {
        return Err(missing);
    }
    // Use a separate thread, so that the caller stays in its network namespace. The run moves
    // its thread into another namespace, which new threads inherit.
    let interrupts = interrupts.clone();
    std::thread::spawn(move || on_own_thread(plan, &interrupts))
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn on_own_thread(plan: Plan, interrupts: &Interrupts) -> Result<Summary, RunError> {
    // A signal may have arrived during the requirements check, which cannot be interrupted.
    interrupts.check()?;
    create_empty(&plan.out)?;
    let _data = NodeData::under(plan.out.clone());
    LoopDisk::remove_leftovers();
    Network::remove_leftovers();
    interrupts.check()?;
    let network = match plan.namespaces {
        true => Some(Network::create(plan.nodes)?),
        false => None,
    };
    if let Some(network) = &network {
        network.enter()?;
    }
    let runtime = runtime()?;
    let result = runtime.block_on(async {
        tokio::select! {
            biased;
            interrupted = interrupts.wait() => Err(interrupted.into()),
            result = perform(plan, network) => result,
        }
    });
    // Shut down the remaining tasks, so that they release the nodes, disks and network.
    runtime.shutdown_timeout(Duration::from_secs(5));
    result
}

fn create_empty(out: &Path) -> Result<(), RunError> {
    let shown = out.display();
    fs::create_dir_all(out).map_err(RunError::io(format!("making {shown}")))?;
    let mut entries = fs::read_dir(out).map_err(RunError::io(format!("reading {shown}")))?;
    match entries.next() {
        Some(_) => Err(RunError::NotEmpty(out.to_owned())),
        None => Ok(()),
    }
}

fn runtime() -> Result<Runtime, RunError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(RunError::io("starting the runtime"))
}

async fn perform(plan: Plan, network: Option<Network>) -> Result<Summary, RunError> {
    let started = Instant::now();
    let journal = Journal::create(&plan.out.join("nemesis.log"), started);
    let journal = Arc::new(journal.map_err(RunError::io("creating nemesis.log"))?);
    // The order matters, because these are dropped in reverse: the nodes have to end
    // before their network is removed.
    let Prepared {
        network,
        links,
        mut cluster,
    } = prepare::prepare(&plan, network)?;
    cluster.start_all()?;
    cluster.wait_ready().await?;
    let stage = Stage::new(plan.clone(), Target::of(&cluster), started)?;
    let mut load = Load::start(&stage).await?;
    let cluster = Arc::new(Mutex::new(cluster));
    let expected_failures = Arc::new(ExpectedFailures::default());
    let injector = Injector {
        stage: Arc::clone(&stage),
        cluster: Arc::clone(&cluster),
        network: network.clone(),
        // Keep the links alive until the run ends: they carry the connections even when no
        // fault is active.
        links: links.clone(),
        expected_failures: Arc::clone(&expected_failures),
        journal: Arc::clone(&journal),
        random: stage.random("nemesis"),
        partition: 0,
        findings: Vec::new(),
    };
    let replacer = replacer(&stage, &injector)?;
    let end = Instant::now() + plan.time;
    let (mut findings, of_members) = tokio::join!(
        async {
            let findings = injector.run(end).await;
            stage.stop();
            findings
        },
        async {
            match replacer {
                Some(replacer) => replacer.run().await,
                None => Vec::new(),
            }
        }
    );
    findings.extend(of_members);
    journal.note("everything is healed");
    let deadlines = Deadlines::from_now(&plan);
    {
        let mut cluster = cluster.lock().await;
        let (of_clients, of_nodes) = tokio::join!(
            load.finish(&stage, deadlines.live),
            final_checks::live(&stage, &cluster, deadlines.live)
        );
        findings.extend(of_clients);
        findings.extend(of_nodes);
        journal.note("reading everything");
        findings.extend(load.drain(&stage, deadlines.read).await);
        findings.extend(final_checks::agreed(&cluster, deadlines.read).await);
        for node in cluster.nodes_mut() {
            findings.extend(final_checks::unexpected_failures(node, &expected_failures));
        }
    }
    conclude(&stage, findings, &[])
}

/// Judges the run, and writes its results.
fn conclude(
    stage: &Stage,
    mut findings: Vec<Finding>,
    not_run: &[&'static str],
) -> Result<Summary, RunError> {
    let plan = &stage.plan;
    findings.extend(stage.wrong_answers());
    let history = stage.recorder.history();
    let mut judgement = judge(&history, plan.minimum());
    let lacking = plan.lacking(&judgement.counts);
    judgement.insufficient.extend(lacking);
    let summary = Summary::new(plan, &history, judgement, findings, not_run);
    report::write(&plan.out, &summary, &history)?;
    Ok(summary)
}

fn replacer(stage: &Arc<Stage>, injector: &Injector) -> Result<Option<Replacer>, RunError> {
    if !stage.plan.workload.changes_members() {
        return Ok(None);
    }
    let options = ClientOptions {
        timeout: MEMBER_ANSWER_TIMEOUT * 2,
        answer_timeout: MEMBER_ANSWER_TIMEOUT,
        ..stage.target.options.clone()
    };
    Ok(Some(Replacer {
        client: Client::connect(stage.client.known_nodes(), options)?,
        stage: Arc::clone(stage),
        cluster: Arc::clone(&injector.cluster),
        network: injector.network.clone(),
        links: injector.links.clone(),
        expected_failures: Arc::clone(&injector.expected_failures),
        journal: Arc::clone(&injector.journal),
        random: stage.random("members"),
        next_id: stage.plan.nodes + 1,
    }))
}
