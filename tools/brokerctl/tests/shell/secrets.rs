//! Tests that `brokerctl` redacts misplaced secrets and escapes control characters in its output.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

/// Runs `brokerctl` and returns its standard output and standard error. No command gets as far as connecting.
fn run_brokerctl(dir: &Path, line: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_brokerctl"));
    command.args(line.split(' ')).current_dir(dir).env_clear().env("BROKERCTL_PROFILES", "profiles.toml");
    let output = command.output().expect("brokerctl runs");
    String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8")
}

#[test]
fn errors_name_the_cause_and_no_secret() {
    const WITH_FILE: &str = "topic list -b 127.0.0.1:1 --command-config file";
    const OAUTH: &str = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
                         sasl.oauthbearer.token.endpoint.url=http://ann:hunter2@127.0.0.1:1/token";
    for (line, file, text, cause) in [
        ("profile list", "profiles.toml", "[a]\npassword = hunter2", "line 2, column 12: "),
        ("profile list", "profiles.toml", "[a]\nbootstrap = 'ann:hunter2@b:1'", "[hidden]@b:1"),
        ("topic list -b ann:hunter2@127.0.0.1:1", "file", "", "cannot have a user or password"),
        ("config set broker 1 ssl.key.pasword:hunter2== -b 127.0.0.1:1", "file", "", "pasword[hidden]"),
        ("user hash ann --password-file hunter2", "file", "", "[hidden]: No such file"),
        (
            WITH_FILE,
            "file",
            "security.protocol=SSL\nssl.keystore.location=hunter2",
            "location [hidden]: No such",
        ),
        (WITH_FILE, "file", "security.protocol=SSL password=hunter2", "security.protocol = "),
        (
            WITH_FILE,
            "file",
            "security.protocol=SASL_SSL\nsasl.mechanism=M password=hunter2",
            "sasl.mechanism = ",
        ),
        (WITH_FILE, "file", OAUTH, "http://[hidden]@127.0.0.1:1/token"),
    ] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(dir.path().join(file), text).expect("written");
        let output = run_brokerctl(dir.path(), line);
        assert!(output.contains(cause) && !output.to_lowercase().contains("hunter2"), "{text}\n{output}");
    }
}

#[test]
fn a_saved_profile_is_private_and_its_name_is_escaped() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let saved = run_brokerctl(dir.path(), "profile set a\u{1b}\u{202e} -b 127.0.0.1:1");
    assert!(saved.starts_with(r"saved profile 'a\u001b\u202e'"), "{saved:?}");
    let mode = dir.path().join("profiles.toml").metadata().expect("saved").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}
