//! Hides secrets in settings that are not meant to hold one, and in the messages that quote them.
//!
//! A secret is recognized by its form. The less a caller needs the text, the more is hidden:
//!
//! | function | also hides |
//! |---|---|
//! | [`message`] | PEM private keys, and the credentials in URLs |
//! | [`value`] | options such as `password="…"` |
//! | [`rejected`] | `USER:PASSWORD@`, and what looks like a random key or a token |
//! | [`unknown_name`] | a value that follows the name without `=` |
//! | [`path`] | the name of a missing file, unless it looks like a path |

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

/// The placeholder for a secret.
pub const HIDDEN: &str = "[hidden]";

/// Parts of the names of query parameters that hold credentials.
const SECRET_PARAMETERS: [&str; 8] = ["auth", "code", "credential", "key", "pass", "secret", "sig", "token"];
/// Parts of the names of options that hold credentials in JAAS configuration, environment files and Azure's
/// connection strings.
const SECRET_OPTIONS: [&str; 4] = ["password", "secret", "accountkey", "user_"];
/// The endings of the normalized names of secret settings.
const SECRET_ENDINGS: [&str; 6] =
    ["_password", "_passwords", "ssl_keystore_key", "sasl_jaas_config", "bootstrap_users", "super_digest"];
/// The edit distance up to which a name counts as a misspelling.
const TYPOS_MAX: usize = 2;
/// Longer than a cluster id or a topic id.
const KEY_CHARACTERS_MIN: usize = 24;

/// Whether the value of the setting with this normalised name, of any listener, is secret.
pub fn is_secret(name: &str) -> bool {
    SECRET_ENDINGS.iter().any(|end| name.ends_with(end))
}

/// Redacts an error message or a log line.
pub fn message(text: &str) -> String {
    without_url_credentials(&without_private_keys(text))
}

/// Redacts the value of a setting.
pub fn value(text: &str) -> String {
    let text = message(text);
    let is_secret = |equals: &usize| {
        let before = text[..*equals].trim_end();
        let name = before.rsplit(|char: char| !char.is_alphanumeric() && !"_.-@".contains(char)).next();
        contains_any(name.unwrap_or_default(), &SECRET_OPTIONS)
    };
    match text.match_indices('=').map(|(position, _)| position).find(is_secret) {
        Some(equals) => format!("{}={HIDDEN}", &text[..equals]),
        None => text,
    }
}

/// Redacts a value or a name that was rejected as invalid.
pub fn rejected(text: &str) -> String {
    if is_random_key(text.trim()) {
        return HIDDEN.to_owned();
    }
    let text = value(text);
    let start = text.find("://").map_or(0, |scheme| scheme + 3);
    let has_password = text[start..].split_once('@').is_some_and(|(login, _)| login.contains(':'));
    match text.rfind('@').filter(|_| has_password) {
        Some(at) => format!("{}{HIDDEN}{}", &text[..start], &text[at..]),
        None => text,
    }
}

/// Redacts the name of an unknown setting, which includes the value if the `=` is missing.
pub fn unknown_name(text: &str) -> String {
    let text = rejected(text);
    let name = leading_name(&text);
    let has_separator = name.starts_with(char::is_alphabetic)
        && name.contains('_')
        && text[name.len()..].starts_with([':', ' ', '\t']);
    // Unlike in `secret_name_end`, a correctly spelled name counts anywhere, regardless of what follows it.
    let whole = normalized(&text);
    let end = whole.char_indices().map(|(end, _)| end).find(|end| is_secret(&whole[..*end]));
    let end = end.or_else(|| secret_name_end(&text));
    hide_from(&text, end.or(has_separator.then_some(name.len())))
}

/// Redacts the path of a file with secrets, because users sometimes pass the secret itself instead.
pub fn path(path: &Path) -> String {
    let text = path.to_string_lossy();
    let may_exist =
        path.symlink_metadata().err().is_none_or(|error| error.kind() == ErrorKind::PermissionDenied);
    let has_extension = path.extension().and_then(|extension| extension.to_str()).is_some_and(|extension| {
        extension.starts_with(|char: char| char.is_ascii_lowercase())
            && extension.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    });
    let has_directory = ["/", "./", "../", "~/", "$"].iter().any(|start| text.starts_with(start))
        && text.contains('/')
        || path.parent().is_some_and(Path::is_dir);
    let is_path = (has_extension || has_directory) && !text.contains('\n') && rejected(&text) == text;
    if may_exist || is_path { text.into_owned() } else { HIDDEN.to_owned() }
}

/// The message of a command-line parser without the secrets in `arguments`, of which the first is the
/// program. `None` if it quotes none.
pub fn usage_error(text: &str, arguments: &mut dyn Iterator<Item = std::ffi::OsString>) -> Option<String> {
    let (mut redacted, mut follows_secret_name) = (text.to_owned(), false);
    for argument in arguments.skip(1) {
        let argument = argument.to_string_lossy();
        // As in `--set NAME PASSWORD`, or a password with a space and no quotes.
        if follows_secret_name && !argument.starts_with("--") {
            redacted = redacted.replace(&format!("'{argument}'"), &format!("'{HIDDEN}'"));
        } else {
            let name = argument.trim_start_matches("--set=").split('=').next().unwrap_or_default();
            follows_secret_name = is_secret(&normalized(name)) || secret_name_end(name).is_some();
        }
        let option = argument.strip_prefix("--").and_then(|option| option.split_once('='));
        let given = option.map_or(&*argument, |(_, given)| given);
        // The parser quotes an unknown option only up to its `=`.
        for part in [given, argument.split('=').next().unwrap_or_default()] {
            if let Some(end) = secret_name_end(part) {
                redacted =
                    redacted.replace(&format!("'{part}'"), &format!("'{}'", hide_from(part, Some(end))));
            }
        }
        // The parser quotes only the invalid item of a list.
        for part in std::iter::once(given).chain(given.split(',')).filter(|part| !part.is_empty()) {
            redacted = redacted.replace(part, &rejected(part));
        }
    }
    Some(message(&redacted)).filter(|redacted| redacted != text)
}

/// `line 3, column 7: REASON`, for a parser whose own message would quote the line. `span` is in bytes.
pub fn syntax_error(source: &str, span: Option<Range<usize>>, reason: &str) -> String {
    let Some(span) = span else { return reason.to_owned() };
    let before = &source[..source.floor_char_boundary(span.start)];
    let line = 1 + before.matches('\n').count();
    let column = 1 + before.chars().rev().take_while(|char| *char != '\n').count();
    format!("line {line}, column {column}: {reason}")
}

/// Whether the text has only the characters of base64.
pub fn is_base64(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

/// The normalized name that `text` starts with, including any spaces and quotes before it. It is ASCII, so
/// its positions are also those of `text`.
fn leading_name(text: &str) -> String {
    let rest = text
        .trim_start_matches([' ', '\t', '"', '\''])
        .trim_start_matches(|char: char| char.is_ascii_alphanumeric() || "_.-".contains(char));
    normalized(&text[..text.len() - rest.len()])
}

fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace(['.', '-'], "_")
}

/// If `text` starts with the name of a secret, possibly misspelled, the position after that name.
fn secret_name_end(text: &str) -> Option<usize> {
    let name = leading_name(text);
    let typos = |end: usize, ending: &str| {
        let lengths = ending.len() - TYPOS_MAX..=ending.len() + TYPOS_MAX;
        let distances =
            lengths.map(|length| strsim::osa_distance(&name[end.saturating_sub(length)..end], ending));
        distances.min().filter(|distance| *distance <= TYPOS_MAX)
    };
    if SECRET_ENDINGS.iter().any(|ending| typos(name.len(), ending).is_some())
        || ["_pass", "_pwd", "_secret"].iter().any(|ending| name.ends_with(ending))
    {
        return Some(name.len());
    }
    // Only `_password` is searched for inside a name: `bootstrap_servers` starts like `bootstrap_users`.
    // A password may follow without any separator, but a further word continues the name: `--password-file`.
    let (_, end) = (0..name.len()).filter_map(|end| Some((typos(end, "_password")?, end))).min()?;
    (!name[end..].starts_with('_')).then_some(end)
}

/// Hides what follows a name that ends at `name_end`.
fn hide_from(text: &str, name_end: Option<usize>) -> String {
    match text.split_at(name_end.unwrap_or(text.len())) {
        (name, "") => name.to_owned(),
        (name, rest) if rest.starts_with('=') => format!("{name}={HIDDEN}"),
        (name, _) => format!("{name}{HIDDEN}"),
    }
}

fn contains_any(name: &str, parts: &[&str]) -> bool {
    let name = name.to_ascii_lowercase();
    parts.iter().any(|part| name.contains(part))
}

/// Detects hexadecimal digits, a JWT, or base64. About two fifths of random base64 characters are uppercase,
/// and as many are lowercase.
fn is_random_key(text: &str) -> bool {
    let is_frequent = |class: fn(&u8) -> bool| text.bytes().filter(class).count() * 6 > text.len();
    let is_encoded = text.split(['\r', '\n', '-', '_']).all(is_base64)
        && is_frequent(u8::is_ascii_uppercase)
        && is_frequent(u8::is_ascii_lowercase);
    let is_hexadecimal =
        text.bytes().all(|byte| byte.is_ascii_hexdigit()) && !text.bytes().all(|byte| byte.is_ascii_digit());
    text.len() >= KEY_CHARACTERS_MIN && (is_encoded || is_hexadecimal || text.starts_with("eyJ"))
}

fn without_private_keys(text: &str) -> String {
    const LABEL_END: &str = "PRIVATE KEY-----";
    let (mut redacted, mut rest) = (String::new(), text);
    while let Some(begin) = rest.find("-----BEGIN ") {
        let (before, section) = rest.split_at(begin);
        let (header, body) = section.split_at(section[5..].find("-----").map_or(5, |end| end + 10));
        redacted.push_str(before);
        if !header.ends_with(LABEL_END) {
            redacted.push_str(header);
            rest = body;
            continue;
        }
        redacted.push_str(HIDDEN);
        let is_body =
            |char: char| char.is_ascii_alphanumeric() || char.is_whitespace() || "+/=\\".contains(char);
        rest = match body.split_once(LABEL_END).filter(|(key, _)| key.contains("-----END ")) {
            Some((_, after)) => after,
            None => body.trim_start_matches(is_body),
        };
    }
    redacted + rest
}

fn without_url_credentials(text: &str) -> String {
    let mut parts = text.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let ends = |(position, char): &(usize, char)| {
            char.is_whitespace() || *char == '"' && !part[..*position].ends_with('\\')
        };
        let (url, after) = part.split_at(part.char_indices().find(ends).map_or(part.len(), |(end, _)| end));
        redacted.push_str("://");
        // A password may have a slash that is not percent-encoded, as AWS keys do.
        let has_login = url.split('/').next().is_some_and(|authority| authority.contains([':', '@']));
        let address = match url.rfind('@').filter(|_| has_login) {
            Some(at) => {
                redacted.push_str(HIDDEN);
                &url[at..]
            }
            None => url,
        };
        for (index, parameter) in address.split_inclusive(['?', '&']).enumerate() {
            match parameter
                .split_once('=')
                .filter(|(name, _)| index > 0 && contains_any(name, &SECRET_PARAMETERS))
            {
                Some((name, _)) => {
                    redacted.extend([name, "=", HIDDEN, if parameter.ends_with('&') { "&" } else { "" }])
                }
                None => redacted.push_str(parameter),
            }
        }
        redacted.push_str(after);
    }
    redacted
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

    #[test]
    fn private_keys_and_url_credentials_are_redacted_from_messages() {
        for (text, redacted) in [
            ("at https://ann:p@ss@idp/keys: refused", "at https://[hidden]@idp/keys: refused"),
            ("s3://AKIA:a/b?c@bucket/x", "s3://[hidden]@bucket/x"),
            ("A://a:1,B://token@b:2", "A://a:1,B://[hidden]@b:2"),
            (r#""https://a:b\"c@d" a@b"#, r#""https://[hidden]@d" a@b"#),
            ("GET https://a/b?sv=1&sig=x%3D&p=2 failed", "GET https://a/b?sv=1&sig=[hidden]&p=2 failed"),
            (
                "a -----BEGIN EC PRIVATE KEY-----\nDEK-Info: x\nAA==\n-----END EC PRIVATE KEY-----: b",
                "a [hidden]: b",
            ),
            (r#""-----BEGIN PRIVATE KEY-----\nAA/A AA" is invalid"#, r#""[hidden]" is invalid"#),
        ] {
            assert_eq!(message(text), redacted);
            assert_eq!(message(redacted), redacted);
        }
    }

    #[test]
    fn ordinary_values_are_unchanged() {
        for text in [
            "PLAINTEXT://a:1,SSL://[::1]:2",
            "1@a:9093,2@b:9093",
            "file:///srv/a@b/keys.json",
            "https://idp/keys?appid=7",
            "RULE:^CN=(.*?),OU=.*$/$1/",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "5L6g3nShT-eMCtK--X86sw",
            "99999999999999999999999999",
            "-----BEGIN CERTIFICATE-----AAAA-----END CERTIFICATE-----",
            "-----BEGIN é",
        ] {
            assert_eq!(rejected(text), text);
        }
    }

    #[test]
    fn anything_resembling_a_secret_is_redacted_from_rejected_values() {
        for (text, redacted) in [
            ("M required username=\"a\" password = \"b\";", "M required username=\"a\" password =[hidden]"),
            ("user_ann=\"b\"", "user_ann=[hidden]"),
            ("ann:b@host:9092", "[hidden]@host:9092"),
            ("https://ann:b c@host", "https://[hidden]@host"),
            (KEY, HIDDEN),
            ("00112233445566778899aabbccddeeff", HIDDEN),
            ("eyJhbGciOiJIUzI1NiJ9.e30.abc", HIDDEN),
        ] {
            assert_eq!(rejected(text), redacted);
        }
    }

    #[test]
    fn a_missing_file_is_named_only_if_it_looks_like_a_path() {
        for text in ["/etc/broker/no-such-file", "missing.p12", "./missing", "src/missing", "src"] {
            assert_eq!(path(Path::new(text)), text);
        }
        for text in ["hunter2", "hunter/2", "Hunter.2", KEY, &format!("/{KEY}"), "a\nb.pem"] {
            assert_eq!(path(Path::new(text)), HIDDEN, "{text}");
        }
    }

    #[test]
    fn a_usage_error_changes_only_if_it_quotes_a_secret() {
        let redacted = |text, line: &str| {
            usage_error(text, &mut format!("/secret/broker {line}").split(' ').map(Into::into))
        };
        for line in
            ["--set ssl.key.password x", "--set ssl_key_password = x", "--password y x", "--set a.pasword x"]
        {
            assert_eq!(redacted("unexpected 'x'", line).as_deref(), Some("unexpected '[hidden]'"), "{line}");
        }
        assert_eq!(redacted("invalid 'x'", "--password y --cores x"), None);
        assert_eq!(
            redacted("invalid 'a:b@c'", "--bootstrap=d,a:b@c").as_deref(),
            Some("invalid '[hidden]@c'")
        );
        assert_eq!(redacted("invalid 'a:b'", "a:b"), None);
    }

    #[test]
    fn the_value_after_a_misspelled_name_is_hidden() {
        for (name, rest) in [
            ("ssl.key.pasword", " hunter2"),
            ("ssl.key.pasword", "hunter2"),
            ("SSL_KEY_PASSWD", ":hünter2=="),
            ("sasl.jass.config", ":hunter2"),
            (" ssl.key.password", ":hunter2"),
            ("\"ssl.key.pasword", "\": hunter2"),
            ("--passwrod", ":hunter2"),
        ] {
            let text = format!("{name}{rest}");
            assert_eq!(unknown_name(&text), format!("{name}{HIDDEN}"));
            let mut arguments = ["bench", &text].into_iter().map(Into::into);
            assert_eq!(usage_error(&format!("'{text}'"), &mut arguments), Some(format!("'{name}{HIDDEN}'")));
        }
        assert_eq!(unknown_name("any.name:hunter2"), "any.name[hidden]");
        for text in ["ssl.key.pasword", "--pasword-file", "bootstrap.servers", "127.0.0.1:9092", "é", ""] {
            assert_eq!(unknown_name(text), text);
        }
    }

    #[test]
    fn a_syntax_error_counts_lines_and_characters() {
        assert_eq!(syntax_error("a = 1\né = b", Some(11..12), "bad"), "line 2, column 5: bad");
        assert_eq!(syntax_error("a", Some(9..9), "bad"), "line 1, column 2: bad");
    }
}
