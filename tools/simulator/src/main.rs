//! The simulator's command line.

use std::process::ExitCode;

fn main() -> ExitCode {
    simulator::cli::main()
}
