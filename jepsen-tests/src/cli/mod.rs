//! The command line: one file for each subcommand.

mod check;
mod ending;
mod export;
mod matrix;
mod prove;
mod run;
mod seeds;
mod sim;
mod tally;
mod upgrade;

use clap::{Parser, Subcommand};

use ending::interrupts;
pub use ending::{Ending, Failure};

/// Breaks huntlog on purpose and judges the result.
#[derive(Debug, Parser)]
#[command(name = "huntlog-jepsen", version, after_help = EXIT_CODES)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "\
Exit codes:
  0  valid
  1  invalid: an invariant is broken, or the cluster did not recover
  2  wrong usage or input
  3  no verdict: too little happened to tell
  4  the harness could not do its work, or this machine lacks what it needs";

#[derive(Debug, Subcommand)]
enum Command {
    /// Judges a history that a run has written.
    Check(check::Arguments),
    /// Writes a history in the format of another checker.
    Export(export::Arguments),
    /// Runs simulated clusters, one for each seed.
    Sim(sim::Arguments),
    /// Plants known bugs and shows that the simulation finds each.
    Prove(prove::Arguments),
    /// Runs real nodes under faults and judges the clients' history.
    Run(run::Arguments),
    /// Runs each workload under each of the main nemeses, and prints a table.
    Matrix(matrix::Arguments),
    /// Upgrades a real cluster under load from an earlier release to this one.
    Upgrade(upgrade::Arguments),
}

/// Runs the command.
///
/// # Errors
/// When the command cannot be carried out. Violations are not an error: an [`Ending`]
/// reports them.
pub fn run(arguments: Arguments) -> Result<Ending, Failure> {
    match arguments.command {
        Command::Check(arguments) => check::run(&arguments),
        Command::Export(arguments) => export::run(&arguments),
        Command::Sim(arguments) => sim::run(&arguments),
        Command::Prove(arguments) => prove::run(&arguments),
        Command::Run(arguments) => run::run(arguments, &interrupts()?),
        Command::Matrix(arguments) => matrix::run(&arguments, &interrupts()?),
        Command::Upgrade(arguments) => upgrade::run(arguments),
    }
}
