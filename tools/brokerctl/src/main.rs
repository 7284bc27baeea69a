//! Entry point of `brokerctl`, the command-line tool for operators.

use std::process::ExitCode;

fn main() -> ExitCode {
    brokerctl::ctl::main()
}
