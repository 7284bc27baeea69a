//! `brokerctl log dump`: what is in segment and index files, and whether it is sound. Works offline, on files alone.
//!
//! | file | owns |
//! |---|---|
//! | this | the command's arguments, which files belong to a path, the exit state |
//! | `segment` | `.log`: batches, records, checks |
//! | `index` | `.index` and `.timeindex`: entries, and whether they point at batches |
//! | `aborted` | `.txnindex`: aborted transactions, and whether the segment has their markers |
//! | `line` | every line of output, as text (in the words of `kafka-dump-log`) and as JSON |

mod aborted;
mod index;
mod line;
mod segment;

use std::{
    fs,
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
};

use line::Line;
use protocol::escape::EscapingWriter;

/// Print segment and index files and verify their CRCs, offsets, records, index entries and aborted transactions
///
/// Reads the files directly, whether the broker is stopped or running. Exits with code 1 if a file is corrupt.
#[derive(Debug, Clone, clap::Args)]
pub struct LogDumpArgs {
    /// Files (.log, .index, .timeindex, .txnindex, and segments that were set aside), partition directories or data directories
    #[arg(required = true)]
    pub paths: Vec<PathBuf>,
    /// Print each record's offset, timestamp, key, value and headers
    #[arg(long)]
    pub records: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Print only corruption and a summary of each file
    #[arg(long)]
    pub quiet: bool,
    /// Print only batches that end at or after this offset
    #[arg(long, value_name = "OFFSET")]
    pub from: Option<i64>,
    /// Print only batches that start at or before this offset
    #[arg(long, value_name = "OFFSET")]
    pub to: Option<i64>,
}

/// Why a dump did not end well.
#[derive(Debug, thiserror::Error)]
pub enum LogDumpError {
    /// A path could not be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// File or directory.
        path: PathBuf,
        /// The system's words.
        source: io::Error,
    },
    /// Output failed.
    #[error("cannot write the dump: {0}")]
    Write(#[from] io::Error),
    /// Nothing to dump.
    #[error("no segment or index files found at {}: expected a 20-digit name ending in .log, .index, .timeindex or .txnindex", .0.display())]
    NoFiles(PathBuf),
    /// Everything was printed, and some of it is damaged.
    #[error("found corruption in {0} file(s)")]
    Damaged(usize),
}

/// Dumps to standard output.
///
/// # Errors
/// [`LogDumpError`]; also, after everything has been printed, if something is damaged.
pub fn run(args: LogDumpArgs) -> Result<(), LogDumpError> {
    match dump(&args, &mut EscapingWriter(BufWriter::new(io::stdout().lock()))) {
        // Somebody piped us into head.
        Err(LogDumpError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Dumps to `out`.
///
/// # Errors
/// As [`run`].
pub fn dump(args: &LogDumpArgs, out: &mut impl Write) -> Result<(), LogDumpError> {
    let mut output = Output { args, out };
    let mut damaged = 0;
    for path in &args.paths {
        for file in files_of(path)? {
            let sound = match kind_of(&file) {
                Some(Kind::Log) => segment::dump(&file, &mut output)?,
                Some(Kind::Index) => index::dump_offsets(&file, &mut output)?,
                Some(Kind::TimeIndex) => index::dump_times(&file, &mut output)?,
                Some(Kind::AbortedIndex) => aborted::dump_aborted(&file, &mut output)?,
                None if is_set_aside(&file) => segment::dump(&file, &mut output)?,
                None => return Err(LogDumpError::NoFiles(file)),
            };
            damaged += usize::from(!sound);
        }
    }
    output.out.flush()?;
    if damaged > 0 { Err(LogDumpError::Damaged(damaged)) } else { Ok(()) }
}

/// Where lines go.
struct Output<'a, W> {
    args: &'a LogDumpArgs,
    out: &'a mut W,
}

impl<W: Write> Output<'_, W> {
    /// Prints what `--quiet` leaves out.
    fn detail(&mut self, line: &Line<'_>) -> io::Result<()> {
        if self.args.quiet { Ok(()) } else { self.print(line) }
    }

    fn print(&mut self, line: &Line<'_>) -> io::Result<()> {
        if self.args.json {
            serde_json::to_writer(&mut *self.out, line)?;
            writeln!(self.out)
        } else {
            writeln!(self.out, "{line}")
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Log,
    Index,
    TimeIndex,
    AbortedIndex,
}

fn kind_of(path: &Path) -> Option<Kind> {
    match path.extension()?.to_str()? {
        "log" => Some(Kind::Log),
        "index" => Some(Kind::Index),
        "timeindex" => Some(Kind::TimeIndex),
        "txnindex" => Some(Kind::AbortedIndex),
        _ => None,
    }
}

/// Whether the broker has set a file of batches aside, as in `OFFSET.log.1.damaged` or `OFFSET.salvaged.lost`.
/// Such files repeat the offsets of the log, so they are dumped only by name.
fn is_set_aside(path: &Path) -> bool {
    let suffix = path.file_name().and_then(|name| name.to_str()?.split('.').nth(1));
    matches!(suffix, Some("log" | "salvaged"))
}

/// The offset in a segment file's name.
fn base_offset_of(path: &Path) -> Option<i64> {
    let (stem, _) = path.file_name()?.to_str()?.split_once('.')?;
    (stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit())).then(|| stem.parse().ok())?
}

/// A file itself, or all segment and index files below a directory, in order of their names.
fn files_of(path: &Path) -> Result<Vec<PathBuf>, LogDumpError> {
    let read_error = |source| LogDumpError::Read { path: path.to_owned(), source };
    if !fs::metadata(path).map_err(read_error)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = Vec::new();
    collect(path, &mut files)?;
    if files.is_empty() {
        return Err(LogDumpError::NoFiles(path.to_owned()));
    }
    Ok(files)
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> Result<(), LogDumpError> {
    let read_error = |source| LogDumpError::Read { path: directory.to_owned(), source };
    let mut entries = fs::read_dir(directory)
        .and_then(|entries| {
            entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()
        })
        .map_err(read_error)?;
    entries.sort();
    for entry in entries {
        if entry.is_dir() {
            collect(&entry, files)?;
        } else if kind_of(&entry).is_some() && base_offset_of(&entry).is_some() {
            files.push(entry);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
