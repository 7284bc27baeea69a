//! `brokerctl profile`: named, saved connection settings.

use std::io::Write;
use std::path::absolute;

use clap::{Args, Subcommand};
use client_security::{Profile, Profiles};
use protocol::redact;
use serde_json::json;

use crate::ctl::table::{cell, write_table};
use crate::ctl::{CtlError, GlobalArgs};

const NOTES: &str = "\
Connection settings, in order of precedence:
  1. --bootstrap and --command-config
  2. the profile named by --profile or BROKERCTL_PROFILE
  3. the environment variables BOOTSTRAP_SERVERS and BROKERCTL_COMMAND_CONFIG
  4. the current profile ('brokerctl profile use')
Profiles are stored in ~/.config/broker/profiles.toml, or in the file named by BROKERCTL_PROFILES.
'bench' reads the same file.";

#[derive(Debug, Subcommand)]
#[command(after_help = NOTES)]
pub(crate) enum ProfileCommand {
    /// List profiles and mark the current one
    List,
    /// Create or update a profile from --bootstrap and --command-config: 'profile set staging --bootstrap
    /// broker-1:9093'
    Set(NameArgs),
    /// Set the current profile, which applies to commands without connection options
    Use(UseArgs),
    /// Remove a profile
    Remove(NameArgs),
}

/// Arguments that name a profile.
#[derive(Debug, Args)]
pub(crate) struct NameArgs {
    /// Profile name
    name: String,
}

/// Options of `profile use`.
#[derive(Debug, Args)]
pub(crate) struct UseArgs {
    /// Profile name
    #[arg(required_unless_present = "none")]
    name: Option<String>,
    /// Unset the current profile
    #[arg(long, conflicts_with = "name")]
    none: bool,
}

pub(crate) fn run(
    command: &ProfileCommand,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    run_with(Profiles::load()?, command, global, out)
}

fn run_with(
    profiles: Profiles,
    command: &ProfileCommand,
    global: &GlobalArgs,
    out: &mut dyn Write,
) -> Result<(), CtlError> {
    let message = match command {
        ProfileCommand::List => return list(&profiles, global, out),
        ProfileCommand::Set(NameArgs { name }) => set(profiles, name, global)?,
        ProfileCommand::Use(UseArgs { name, .. }) => set_current(profiles, name.as_deref())?,
        ProfileCommand::Remove(NameArgs { name }) => remove(profiles, name)?,
    };
    writeln!(out, "{message}").map_err(CtlError::stdout)
}

fn list(profiles: &Profiles, global: &GlobalArgs, out: &mut dyn Write) -> Result<(), CtlError> {
    let found: Result<Vec<(String, Profile)>, CtlError> =
        profiles.names().into_iter().map(|name| Ok((name.clone(), profiles.get(&name)?))).collect();
    let rows = found?.into_iter().map(|(name, Profile { bootstrap, command_config })| {
        let is_current = profiles.current() == Some(&name);
        let bootstrap = bootstrap.as_deref().map(redact::rejected);
        (name, is_current, bootstrap, command_config.map(|file| file.display().to_string()))
    });
    if global.json {
        let rows: Vec<_> = rows
            .map(|(name, is_current, bootstrap, file)| {
                json!({ "name": name, "in_use": is_current, "bootstrap_server": bootstrap, "command_config": file })
            })
            .collect();
        return writeln!(out, "{}", json!(rows)).map_err(CtlError::stdout);
    }
    let rows: Vec<Vec<String>> = rows
        .map(|(name, is_current, bootstrap, file)| {
            vec![name, if is_current { "yes" } else { "" }.to_owned(), cell(bootstrap), cell(file)]
        })
        .collect();
    write_table(out, &["PROFILE", "CURRENT", "BOOTSTRAP", "COMMAND CONFIG"], &rows).map_err(CtlError::stdout)
}

fn set(mut profiles: Profiles, name: &str, global: &GlobalArgs) -> Result<String, CtlError> {
    let bootstrap = global.connect.bootstrap.as_ref().map(|list| list.join(","));
    let mut profile = Profile { bootstrap, command_config: None };
    if let Some(file) = &global.connect.command_config {
        // Validate the file now rather than when the profile is first used.
        client_security::Settings::read(file)?;
        let file =
            absolute(file).map_err(|source| CtlError::Io { context: file.display().to_string(), source })?;
        profile.command_config = Some(file);
    }
    if profile == Profile::default() {
        return Err(CtlError::Usage("specify --bootstrap, --command-config or both".to_owned()));
    }
    profiles.set(name, &profile)?;
    save(&profiles)?;
    Ok(format!("saved profile '{name}' to {}", profiles.file().display()))
}

fn set_current(mut profiles: Profiles, name: Option<&str>) -> Result<String, CtlError> {
    profiles.set_current(name)?;
    save(&profiles)?;
    let overriding = ["BROKERCTL_PROFILE", "BOOTSTRAP_SERVERS", "BROKERCTL_COMMAND_CONFIG"];
    let overriding =
        overriding.into_iter().find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    Ok(match (name, overriding) {
        (None, _) => "unset the current profile".to_owned(),
        (Some(name), None) => format!("switched to profile '{name}'"),
        (Some(name), Some(variable)) => {
            format!(
                "switched to profile '{name}', but the environment variable {variable} overrides it in this shell"
            )
        }
    })
}

fn remove(mut profiles: Profiles, name: &str) -> Result<String, CtlError> {
    if !profiles.remove(name) {
        // An unknown name fails here with the list of profiles. Otherwise the profile is defined by a
        // separate file.
        let file = profiles.get(name)?.command_config.unwrap_or_default();
        return Err(CtlError::Rejected(format!(
            "profile '{name}' is defined by the file {}; delete that file to remove it",
            file.display()
        )));
    }
    save(&profiles)?;
    Ok(format!("removed profile '{name}'"))
}

fn save(profiles: &Profiles) -> Result<(), CtlError> {
    let path = || profiles.file().display().to_string();
    profiles.save().map_err(|source| CtlError::Io { context: path(), source })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::ctl::{Cli, Command};

    #[test]
    fn a_profile_is_saved_selected_and_removed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = dir.path().join("staging.properties");
        std::fs::write(&config, "security.protocol=SSL\n").expect("writable");
        let home = dir.path().display().to_string();
        let brokerctl = |line: &str| {
            let cli = Cli::try_parse_from(["brokerctl", "profile"].into_iter().chain(line.split(' ')));
            let cli = cli.map_err(|error| (2, error.to_string()))?;
            let Command::Profile(command) = &cli.command else { unreachable!("the subcommand is profile") };
            let profiles = Profiles::load_with_env(&|name| (name == "HOME").then(|| home.clone()))
                .expect("valid profiles");
            let mut out = Vec::new();
            run_with(profiles, command, &cli.global, &mut out)
                .map_err(|error| (error.exit_code(), error.to_string()))?;
            Ok(String::from_utf8(out).expect("text"))
        };
        let config = config.display();
        brokerctl(&format!("set staging --bootstrap a,b:1 --command-config {config}")).expect("saved");
        brokerctl("set local --bootstrap localhost").expect("saved");
        assert!(brokerctl("use staging").expect("exists").starts_with("switched to profile 'staging'"));
        let listed = brokerctl("list").expect("listed");
        let rows: Vec<Vec<&str>> = listed.lines().map(|row| row.split_whitespace().collect()).collect();
        assert_eq!(rows[1], ["local", "localhost:9092", "-"]);
        assert_eq!(rows[2], ["staging", "yes", "a:9092,b:1", &config.to_string()]);
        brokerctl("remove staging").expect("exists");
        let listed: serde_json::Value =
            serde_json::from_str(&brokerctl("list --json").expect("listed")).expect("JSON");
        assert_eq!(listed.as_array().map(Vec::len), Some(1));
        assert_eq!((&listed[0]["name"], &listed[0]["in_use"]), (&"local".into(), &false.into()));
        for (line, expected) in [
            ("use staging", "available profiles: local"),
            ("remove staging", "available profiles: local"),
            ("set other", "specify --bootstrap"),
            ("set other --command-config /does/not/exist", "/does/not/exist"),
            ("use", "NAME"),
        ] {
            let (code, error) = brokerctl(line).expect_err(line);
            assert!(code == 2 && error.contains(expected), "{line}: {error}");
        }
    }
}
