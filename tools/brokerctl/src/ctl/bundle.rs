//! `brokerctl bundle`: diagnostics for a bug report, as one text file that the user can review before sharing
//! it.
//!
//! The bundle consists mostly of the output of other subcommands. Brokers do not return sensitive configs.
//! Anything else that resembles a secret, for example in a log, is redacted.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser};
use protocol::client::parse_address;
use protocol::escape::{printable, printable_lines};
use protocol::redact;

use super::terminal::strip_colors;
use super::{Cli, CtlError, GlobalArgs, run as run_command};

/// The paths to fetch from a broker's admin port.
const PAGES: [&str; 4] = ["/v1/node", "/v1/shards", "/health/ready", "/metrics"];
const MAX_PAGE_BYTES: u64 = 16 << 20;
/// Keywords that typically precede a secret.
const SECRET_KEYWORDS: [&str; 7] =
    ["password", "passwd", "secret", "token", "credential", "authorization", "jaas"];
const HIDDEN: &str = "(hidden)";

/// Options of `bundle`.
#[derive(Debug, Args)]
pub(crate) struct BundleArgs {
    /// Output file [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Also describe the topics that match this name or pattern (repeatable)
    #[arg(long, value_name = "PATTERN")]
    topic: Vec<String>,
    /// Also collect status and metrics from this HTTP listener, as host:port (repeatable)
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    admin: Vec<String>,
    /// Include the last lines of this file, such as a broker log (repeatable)
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    /// Number of lines to include from each --log file
    #[arg(long, default_value_t = 2000)]
    lines: usize,
}

/// Runs `bundle`. A failure to collect a section is recorded in that section.
pub(crate) fn run(args: &BundleArgs, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let Some(path) = &args.output else { return write(args, global, out).map_err(CtlError::stdout) };
    let io_error = |source| CtlError::Io { context: path.display().to_string(), source };
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(path).map_err(io_error)?;
    write(args, global, &mut file).map_err(io_error)?;
    writeln!(out, "wrote {}; review it before sharing it", path.display()).map_err(CtlError::stdout)
}

fn write(args: &BundleArgs, global: &GlobalArgs, out: &mut dyn Write) -> io::Result<()> {
    writeln!(
        out,
        "brokerctl {} on {} {}",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH
    )?;
    let mut commands: Vec<Vec<String>> = [
        "cluster --verbose",
        "topic list --internal",
        "group list",
        "txn list",
        "mirror list",
        "config get broker all",
    ]
    .iter()
    .map(|line| line.split(' ').map(str::to_owned).collect())
    .collect();
    let brokers = global.client().and_then(|mut client| Ok(client.brokers()?)).unwrap_or_default();
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
    commands.extend(brokers.keys().map(|id| words(&["config", "get", "broker", &id.to_string()])));
    commands.extend(args.topic.iter().map(|topic| words(&["topic", "describe", topic])));
    for line in commands {
        section(out, &format!("brokerctl {}", line.join(" ")), &command_output(&line, global))?;
    }
    for address in &args.admin {
        for page in PAGES {
            let text = http_get(address, page).unwrap_or_else(|error| format!("failed: {error}"));
            section(out, &format!("http://{address}{page}"), &text)?;
        }
    }
    for path in &args.log {
        let text = tail(path, args.lines).unwrap_or_else(|error| format!("failed: {error}"));
        section(out, &format!("last lines of {}", path.display()), &text)?;
    }
    Ok(())
}

fn section(out: &mut dyn Write, title: &str, text: &str) -> io::Result<()> {
    writeln!(out, "\n==== {}\n{}", printable(title), printable_lines(redact_secrets(text).trim_end()))
}

/// Runs a subcommand and returns its output, followed by its error if it fails.
fn command_output(line: &[String], global: &GlobalArgs) -> String {
    let words = std::iter::once("brokerctl").chain(line.iter().map(String::as_str));
    let mut cli = match Cli::try_parse_from(words) {
        Ok(cli) => cli,
        Err(error) => return error.to_string(),
    };
    cli.global = GlobalArgs { json: false, is_interactive: false, ..global.clone() };
    let mut out = Vec::new();
    let outcome = run_command(&cli, &mut io::empty(), &mut out);
    let mut text = strip_colors(&String::from_utf8_lossy(&out));
    if let Err(error) = outcome {
        text.push_str(&format!("failed: {}", printable(&error.to_string())));
    }
    text
}

/// Sends an HTTP GET request and returns the response body.
fn http_get(address: &str, page: &str) -> io::Result<String> {
    const TIMEOUT: Duration = Duration::from_secs(10);
    let target = address.to_socket_addrs()?.next().ok_or(io::ErrorKind::NotFound)?;
    let mut stream = TcpStream::connect_timeout(&target, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    write!(stream, "GET {page} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
    let mut response = Vec::new();
    stream.take(MAX_PAGE_BYTES).read_to_end(&mut response)?;
    let response = String::from_utf8_lossy(&response);
    Ok(response.split_once("\r\n\r\n").map_or(&*response, |(_, body)| body).to_owned())
}

/// The last lines of a file.
fn tail(path: &PathBuf, count: usize) -> io::Result<String> {
    let mut last = VecDeque::new();
    for line in BufReader::new(File::open(path)?).split(b'\n') {
        last.push_back(String::from_utf8_lossy(&line?).into_owned());
        if last.len() > count {
            last.pop_front();
        }
    }
    Ok(Vec::from(last).join("\n"))
}

/// Redacts anything that resembles a password, a token or a PEM block.
fn redact_secrets(text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    let mut is_in_key = false;
    for line in text.lines() {
        if line.contains("-----BEGIN") {
            is_in_key = true;
        }
        match is_in_key {
            true if line.contains("-----END") => {
                is_in_key = false;
                redacted.push_str(HIDDEN);
                redacted.push('\n');
            }
            true => {}
            false => {
                redacted.push_str(&redact_line(&redact::message(line)));
                redacted.push('\n');
            }
        }
    }
    redacted
}

/// Redacts the rest of the line after a secret keyword and a separator, unless it has only numbers, booleans
/// and nulls. A number is redacted too if its name ends with the keyword.
fn redact_line(line: &str) -> String {
    let lower = line.to_ascii_lowercase();
    let keyword_end = SECRET_KEYWORDS.iter().filter_map(|word| Some(lower.find(word)? + word.len())).min();
    let value = keyword_end.and_then(|from| Some(from + line[from..].find(['=', ':', '"'])? + 1));
    let Some(value_start) = value else { return line.to_owned() };
    let name = lower[..value_start - 1].trim_end();
    let names_secret = SECRET_KEYWORDS.iter().any(|keyword| name.ends_with(keyword));
    let harmless = |word: &str| {
        !names_secret && word.parse::<f64>().is_ok() || matches!(word, "true" | "false" | "null" | "-" | "")
    };
    match line[value_start..].split([' ', '=', ':', '"', ',', '{', '}']).all(harmless) {
        true => line.to_owned(),
        false => format!("{}{HIDDEN}", &line[..value_start]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_and_numbers_are_not() {
        for (line, redacted) in [
            ("password=abc and more", "password=(hidden)"),
            (r#"{"sasl.jaas.config": "x y"}"#, r#"{"sasl.jaas.config"(hidden)"#),
            ("Authorization: Bearer abc", "Authorization:(hidden)"),
            ("delegation.token.max.lifetime.ms = 604800000", "delegation.token.max.lifetime.ms = 604800000"),
            ("SECRET_KEY : ünïcode", "SECRET_KEY :(hidden)"),
            ("the token is used up", "the token is used up"),
            ("ssl.key.password = 123456", "ssl.key.password =(hidden)"),
            ("ready 1=2", "ready 1=2"),
        ] {
            assert_eq!(redact_line(line), redacted);
        }
        let key = "a\n-----BEGIN PRIVATE KEY-----\nMII\n-----END PRIVATE KEY-----\nb";
        assert_eq!(redact_secrets(key), "a\n(hidden)\nb\n");
        assert_eq!(redact_secrets("url=https://ann:b@idp"), "url=https://[hidden]@idp\n");
    }

    #[test]
    fn a_tail_has_at_most_the_requested_lines() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a\nb\nc\n").unwrap();
        for (count, expected) in [(0, ""), (2, "b\nc"), (4, "a\nb\nc")] {
            assert_eq!(tail(&file.path().to_owned(), count).unwrap(), expected);
        }
    }
}
