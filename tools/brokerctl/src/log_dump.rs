//! `brokerctl log dump`: prints and verifies segment and index files. It reads the files directly and needs
//! no broker.
//!
//! | file | owns |
//! |---|---|
//! | this | arguments, file discovery, the exit status |
//! | `segment` | `.log`: batches, records, checks |
//! | `index` | `.index` and `.timeindex`: entries, and whether they point at batches |
//! | `aborted` | `.txnindex`: aborted transactions, and whether the segment has their markers |
//! | `line` | the output lines, as text in the format of `kafka-dump-log` and as JSON |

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

/// Print segment and index files and verify their CRCs, offsets, records, index entries and aborted
/// transactions
///
/// Reads the files directly, whether the broker is stopped or running. Exits with code 1 if a file is
/// corrupt.
#[derive(Debug, Clone, clap::Args)]
pub struct LogDumpArgs {
    /// Files (.log, .index, .timeindex, .txnindex, and segments that were set aside), partition directories
    /// or data directories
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

#[derive(Debug, thiserror::Error)]
pub enum LogDumpError {
    /// A path could not be read.
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// Output failed.
    #[error("cannot write the dump: {0}")]
    Write(#[from] io::Error),
    /// The path has no segment or index files.
    #[error("no segment or index files found at {}: expected a 20-digit name ending in .log, .index, .timeindex or .txnindex", .0.display())]
    NoFiles(PathBuf),
    /// The dump completed, but this many files are corrupt.
    #[error("found corruption in {0} file(s)")]
    Damaged(usize),
}

/// Dumps to standard output.
///
/// # Errors
/// Returns a [`LogDumpError`] on an I/O error or, after everything has been printed, if a file is corrupt.
pub fn run(args: LogDumpArgs) -> Result<(), LogDumpError> {
    match dump(&args, &mut EscapingWriter(BufWriter::new(io::stdout().lock()))) {
        // The reader, such as `head`, closed the pipe.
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
        for file in find_files(path)? {
            let is_valid = match kind_of(&file) {
                Some(FileKind::Log) => segment::dump(&file, &mut output)?,
                Some(FileKind::Index) => index::dump_offsets(&file, &mut output)?,
                Some(FileKind::TimeIndex) => index::dump_times(&file, &mut output)?,
                Some(FileKind::AbortedIndex) => aborted::dump_aborted(&file, &mut output)?,
                None if is_quarantined(&file) => segment::dump(&file, &mut output)?,
                None => return Err(LogDumpError::NoFiles(file)),
            };
            damaged += usize::from(!is_valid);
        }
    }
    output.out.flush()?;
    if damaged > 0 { Err(LogDumpError::Damaged(damaged)) } else { Ok(()) }
}

/// Writes lines as text or JSON.
struct Output<'a, W> {
    args: &'a LogDumpArgs,
    out: &'a mut W,
}

impl<W: Write> Output<'_, W> {
    /// Prints `line` unless `--quiet` is set.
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
enum FileKind {
    Log,
    Index,
    TimeIndex,
    AbortedIndex,
}

fn kind_of(path: &Path) -> Option<FileKind> {
    match path.extension()?.to_str()? {
        "log" => Some(FileKind::Log),
        "index" => Some(FileKind::Index),
        "timeindex" => Some(FileKind::TimeIndex),
        "txnindex" => Some(FileKind::AbortedIndex),
        _ => None,
    }
}

/// Whether the file is a quarantined segment, such as `OFFSET.log.1.damaged` or `OFFSET.salvaged.lost`. Such
/// files duplicate offsets of the log, so they are dumped only if named explicitly.
fn is_quarantined(path: &Path) -> bool {
    let suffix = path.file_name().and_then(|name| name.to_str()?.split('.').nth(1));
    matches!(suffix, Some("log" | "salvaged"))
}

/// The offset in a segment file's name.
fn base_offset_of(path: &Path) -> Option<i64> {
    let (stem, _) = path.file_name()?.to_str()?.split_once('.')?;
    (stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit())).then(|| stem.parse().ok())?
}

/// Returns `path` if it is a file, or else all segment and index files below it, sorted by name.
fn find_files(path: &Path) -> Result<Vec<PathBuf>, LogDumpError> {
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
