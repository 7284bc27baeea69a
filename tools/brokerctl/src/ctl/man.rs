//! `brokerctl man`: generates man pages from the `--help` text.

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Command};
use clap_mangen::Man;

use super::CtlError;

/// Options of `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Write the pages of brokerctl and all subcommands to this directory, such as /usr/local/share/man/man1
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Subcommand whose page to print, such as 'group reset' [default: brokerctl itself]
    #[arg(conflicts_with = "dir")]
    subcommand: Vec<String>,
}

pub(crate) fn run(args: &ManArgs, mut root: Command, out: &mut dyn Write) -> Result<(), CtlError> {
    if let Some(dir) = &args.dir {
        let io_error =
            |source| CtlError::Io { context: format!("cannot write to {}", dir.display()), source };
        fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(root, dir)).map_err(io_error)?;
        return writeln!(out, "wrote man pages to {}", dir.display()).map_err(CtlError::stdout);
    }
    root.build();
    let mut command = &root;
    for name in &args.subcommand {
        let found = command.find_subcommand(name);
        command = found.ok_or_else(|| CtlError::Usage(format!("unknown subcommand '{name}'")))?;
    }
    Man::new(command.clone()).render(out).map_err(CtlError::stdout)
}
