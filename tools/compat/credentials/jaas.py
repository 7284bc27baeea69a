"""Users in the broker's JAAS configuration, and the JAAS syntax of clients."""

from pathlib import Path

from checks import IS_REFERENCE, accepted, rejected, report
from clients import PLAIN, SCRAM, both_accepted, both_rejected, brokerctl, login
from pki import keystore
from servers import Server

FILE = rf"""
/* The default of all listeners. */
KafkaServer {{
  {PLAIN} username="own" password="own-secret"
    // user_former="former-secret"
    user_ann="ann-secret" user_odd="a\"b\\c;d //é";
  {SCRAM} username="scram" password="scram-secret" user_listed="listed-secret";
}};
section.KafkaServer {{ {PLAIN} user_bob="first-secret"; {PLAIN} user_bob="second-secret"; }};
KafkaClient {{ {PLAIN} username="ann" password="ann-secret"; }};
"""
OPTIONS = "-Djava.security.auth.login.config=server.jaas"
PROVIDER = {"config.providers": "file", "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider"}


def image_variables() -> None:
    server = Server({"users": "SASL_PLAINTEXT"}, {})
    server.start(KAFKA_CFG_SASL_ENABLED_MECHANISMS="PLAIN,SCRAM-SHA-256", KAFKA_CLIENT_USERS="ann,bob", KAFKA_CLIENT_PASSWORDS="one,two")
    for mechanism in ("PLAIN", "SCRAM-SHA-256"):
        accepted(f"KAFKA_CLIENT_USERS with {mechanism}", brokerctl(server.client("users") | login("bob", "two", mechanism)))
        rejected(f"the image's default user with {mechanism}", brokerctl(server.client("users") | login("user", "bitnami", mechanism)), "authentication")


def empty_password() -> None:
    users = f'{PLAIN} user_ann="ann-secret" user_empty="";'
    server = Server({"users": "SASL_PLAINTEXT"}, {"sasl.enabled.mechanisms": "PLAIN", "listener.name.users.plain.sasl.jaas.config": users}).start()
    both_rejected("an empty password", server.client("users") | login("empty", ""), "authentication")


def main() -> None:
    Path("server.jaas").write_text(FILE, encoding="utf-8")
    Path("passwords").write_text("ann=ann-secret\ncay=cay-secret\n")
    server = Server({"file": "SASL_PLAINTEXT", "section": "SASL_PLAINTEXT", "inline": "SASL_SSL"}, keystore("broker") | PROVIDER | {
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.file.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "listener.name.inline.plain.sasl.jaas.config": PLAIN + ' user_cay="${file:passwords:cay}";',
    }).start(KAFKA_OPTS=OPTIONS)
    file, section, inline = (server.client(name) for name in ("file", "section", "inline"))
    accepted("full access without an authorizer", brokerctl(file | login("ann", "ann-secret"), "topic create orders"))
    both_accepted("a password with escapes", file | login("odd", r"a\"b\\c;d //é"))
    both_accepted("a listener's section, whose first module decides", section | login("bob", "first-secret"))
    both_accepted("a listener's setting, with a config provider", inline | login("cay", "cay-secret"))
    for what, client in {
        "a wrong password": file | login("ann", "ann-secre"),
        "a user that is commented out": file | login("former", "former-secret"),
        "the broker's own PLAIN login": file | login("own", "own-secret"),
        "the password of a later module": section | login("bob", "second-secret"),
        "a default user on a listener with a section": section | login("ann", "ann-secret"),
        "a default user on a listener with a setting": inline | login("ann", "ann-secret"),
        "the SCRAM module's own user": file | login("scram", "scram-secret", "SCRAM-SHA-512"),
        "a SCRAM user with PLAIN": file | login("scram", "scram-secret"),
        "user_NAME of a SCRAM module": file | login("listed", "listed-secret", "SCRAM-SHA-512"),
    }.items():
        both_rejected(what, client, "authentication")
    plain = file | PROVIDER | {"sasl.mechanism": "PLAIN", "bootstrap.servers": f"SASL_PLAINTEXT://{file['bootstrap.servers']}"}
    for what, options in {
        "single quotes": "username='ann' password='ann-secret'",
        "blanks and continuation lines": '\nusername = "ann"\npassword = "ann-secret" ',
        "bare words and comments": "username=ann /* comment */ password=ann-secret",
        "a config provider": 'username="ann" password="${file:passwords:ann}"',
    }.items():
        both_accepted(f"a client with {what}", plain | {"sasl.jaas.config": f"{PLAIN} {options};"})
    accepted("a client with a JAAS file", brokerctl(plain, KAFKA_OPTS=OPTIONS))
    if not IS_REFERENCE:
        output = server.process.log.read_text() + brokerctl(server.client(), "config get broker 1 --all").required()
        report.check("full access" in output, "the broker warns that it has no authorizer")
        report.check("-secret" not in output, "the log and DescribeConfigs reveal no password")
        image_variables()
    empty_password()
