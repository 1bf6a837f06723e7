//! Benchmark of a storm of connections, such as a node gets when all its clients come back.

use std::collections::BTreeMap;
use std::time::Instant;

use futures::StreamExt as _;
use huntlog_client::{CallError, ClientOptions};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::args::ConnectArguments;
use super::figures::Figures;
use super::report::Report;
use super::target::Target;
use crate::failure::Failure;
use crate::nodes::only;
use crate::output;

/// The file descriptors that this process needs besides those of the storm.
const DESCRIPTORS_RESERVED: u64 = 64;

/// Raises the limit of open files, which is often 1,024, so that `connections` fit.
pub(super) fn reserve_descriptors(connections: u16) -> Result<(), Failure> {
    let needed = u64::from(connections) + DESCRIPTORS_RESERVED;
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.current.map(|current| current.max(needed));
    setrlimit(Resource::Nofile, limit).map_err(|_| {
        Failure::Usage(format!("this process cannot have {needed} open files; raise `ulimit -Hn`, or give fewer --connections"))
    })
}

pub(super) async fn run(target: &Target, bench: &ConnectArguments) -> Result<Report, Failure> {
    // This one process performs the handshakes of all clients. With the usual time limits per
    // attempt, it would abandon handshakes that are only waiting for its own CPU.
    let options = ClientOptions {
        connect_timeout: target.options.timeout,
        answer_timeout: target.options.timeout,
        ..target.options.clone()
    };
    let at_once = usize::from(bench.at_once.unwrap_or(bench.connections));
    let mut report = Report::default();
    for _ in 0..bench.common.runs {
        // Each client dials at its first call, and holds its connection until the run ends.
        let clients = (0..bench.connections).map(|_| only(&target.endpoints[0], &options));
        let clients: Vec<_> = clients.collect::<Result<_, _>>()?;
        let began = Instant::now();
        let calls = futures::stream::iter(&clients).map(|client| client.status());
        let mut answers = calls.buffer_unordered(at_once);
        let mut errors = BTreeMap::<String, u32>::new();
        while let Some(answer) = answers.next().await {
            let why = match answer {
                Ok(_) => continue,
                Err(CallError::Unavailable { last, .. }) => last.to_string(),
                Err(error) => error.to_string(),
            };
            *errors.entry(why).or_default() += 1;
        }
        let total = began.elapsed().as_secs_f64();
        for (why, count) in &errors {
            output::print_message(&format!("{count} connections failed: {why}"));
        }
        let failures = f64::from(errors.values().sum::<u32>());
        let connected = f64::from(bench.connections) - failures;
        let mut figures = Figures::from([
            ("total", total),
            ("connected", connected),
            ("failures", failures),
        ]);
        let memory = target.observer.observe().await.largest_memory();
        figures.extend(memory.map(|bytes| ("memory", bytes)));
        report.add(figures);
    }
    Ok(report)
}
