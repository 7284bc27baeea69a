"""`brokerctl user set` against Apache Kafka, and the migration of its ACLs, quotas and users."""

from checks import BROKER, DEADLINE_SECONDS, Outcome, Settings, accepted, properties, rejected, report
from clients import PLAIN, SCRAM, both_accepted, both_rejected, brokerctl, login, probe
from servers import AUTHORIZER, Process, Server

from patience import wait_until

MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512")
SETUP = [
    "topic create orders", "topic create payments", "topic create audit",
    "acl add User:ann --topic orders --group shop --operation read",
    "acl add User:bob --topic 'pay*' --transactional-id 'tx-*' --operation write --host 127.0.0.1",
    "acl add User:eve --topic '*' --operation all --deny",
    "acl add 'User:CN=ops,O=Example' --cluster --operation alter",
    "quota set --user ann producer_byte_rate=1000000 request_percentage=12.5",
    "quota set --user default --client-id batch consumer_byte_rate=2000000",
    "quota set --ip 127.0.0.9 connection_creation_rate=7",
]


def listed(client: Settings, subject: str) -> str:
    return "\n".join(sorted(brokerctl(client, f"{subject} list").required().splitlines()))


def users(kafka: Server) -> None:
    admin = kafka.client()
    for user in ("ann", "former"):
        accepted(f"user set {user}", brokerctl(admin, f"user set {user}", "pässword\n"))
    wait_until("Kafka has the users", lambda: brokerctl(kafka.client("users") | login("former", "pässword", MECHANISMS[1])).is_ok, DEADLINE_SECONDS)
    for mechanism in MECHANISMS:
        both_accepted(f"Kafka accepts the password with {mechanism}", kafka.client("users") | login("ann", "pässword", mechanism))
    both_rejected("a wrong password at Kafka", kafka.client("users") | login("ann", "wrong", MECHANISMS[0]), "authentication")
    accepted("user remove", brokerctl(admin, "user remove former"))
    wait_until("Kafka has removed the user", lambda: "former" not in listed(admin, "user"), DEADLINE_SECONDS)


def rejected_entries() -> None:
    """Kafka accepts ACLs and quotas that this broker does not."""
    kafka = Server({}, AUTHORIZER, is_kafka=True).start()
    settings = {"super.users": "User:admin", "allow.everyone.if.no.acl.found": "true", "sasl.enabled.mechanisms": "PLAIN",
                "listener.name.users.plain.sasl.jaas.config": f'{PLAIN} user_admin="secret" user_ann="secret" user_c="secret";'}
    broker = Server({"users": "SASL_PLAINTEXT"}, AUTHORIZER | settings).start()
    source = kafka.client()
    admin, ann, c = (broker.client("users") | login(user, "secret") for user in ("admin", "ann", "c"))

    def migrate(arguments: str) -> Outcome:
        return brokerctl({}, f"migrate {arguments} --from {properties(source)} --to {properties(admin)}")

    def create(topic: str) -> None:
        brokerctl(source, f"topic create {topic}").required()
        brokerctl(source, f"produce {topic}", "confidential\n").required()

    for topic in ("payroll", "logs"):
        create(topic)
    for acl in ("ALLOW payroll User:ann *", "ALLOW payroll User: *", "DENY logs User:c localhost", "ALLOW logs User:* *"):
        probe("acl", properties(source), *acl.split()).required()
    for quota in ("--ip localhost connection_creation_rate=7", *(f"--user {user} producer_byte_rate=1000000" for user in ("a", "m", "z"))):
        brokerctl(source, f"quota set {quota}").required()
    wait_until("Kafka has the last quota", lambda: "user z" in listed(source, "quota"), DEADLINE_SECONDS)
    for arguments in ("--dry-run", "--dry-run --json", "--once"):
        outcome = migrate(arguments)
        for entry in ("for User: from host *", "for User:c from host localhost: Invalid host", "for User:* from host *: it is restricted", "of ip localhost"):
            accepted(f"{arguments} lists {entry}", outcome, entry)
    report.check(listed(admin, "quota").count("producer_byte_rate") == 3, "the other quotas are copied")
    accepted("the other ACL is copied", brokerctl(ann, "consume payroll"), "confidential")
    for what, client, topic in (("anonymous", broker.client(), "payroll"), ("anonymous", broker.client(), "logs"), ("c", c, "logs")):
        rejected(f"{what} at {topic}", brokerctl(client, f"consume {topic}"), "AUTHORIZATION_FAILED")
    rejected("finish", migrate("finish --quiet 0"), "use --no-access; no topics were switched")

    sides = ["--from", properties(source), "--to", properties(admin)]
    follower = Process([str(BROKER.with_name("brokerctl")), "migrate", "--topic", "pay*", *sides])
    follower.wait_for("following")
    probe("acl", properties(source), "ALLOW", "payments", "User:ann", "*").required()
    create("payments")
    follower.wait_for("payments: added")
    rejected("anonymous at a topic that was added later", brokerctl(broker.client(), "consume payments"), "AUTHORIZATION_FAILED")
    follower.kill()
    accepted("finish --no-access", migrate("finish --quiet 0 --no-access"), "switched 3 topics")


def main() -> None:
    settings = AUTHORIZER | {"sasl.enabled.mechanisms": ",".join(MECHANISMS)}
    settings |= {f"listener.name.users.{mechanism.lower()}.sasl.jaas.config": f"{SCRAM};" for mechanism in MECHANISMS}
    kafka, broker = (Server({"users": "SASL_PLAINTEXT"}, settings, is_kafka).start() for is_kafka in (True, False))
    source, target = kafka.client(), broker.client()

    def migrate(arguments: str, to: Settings = target) -> Outcome:
        return brokerctl({}, f"migrate {arguments} --from {properties(source)} --to {properties(to)}")

    for command in SETUP:
        brokerctl(source, command).required()
    brokerctl(source, "produce orders", "first\n").required()
    users(kafka)
    accepted("--dry-run counts the ACLs", migrate("--dry-run"), "would copy 6 ACLs")
    accepted("--no-access", migrate("--once --topic orders --no-access"))
    report.check("ann" not in listed(target, "acl") + listed(target, "quota"), "neither copies an ACL or a quota")
    accepted("the users that need a password are listed", migrate("--once --topic orders"), "in the target cluster for: ann\n")
    acls = listed(target, "acl")
    report.check("ann" in acls and "eve" in acls and "bob" not in acls and "shop" not in acls, "--topic copies the ACLs that apply to the topic")
    accepted("a wildcard became a literal ACL", brokerctl(target, "acl remove User:eve --topic orders --operation all --deny"))
    accepted("a full run", migrate("--once"), "copied 4 quotas")
    for subject in ("acl", "quota"):
        old, new = listed(source, subject), listed(target, subject)
        report.check(old == new, f"'{subject} list' is the same in both clusters" + ("" if old == new else f":\n{old}\n{new}"))
    brokerctl(target, "quota set --user ann producer_byte_rate=3000000").required()
    brokerctl(target, "user set ann", "new-secret\n").required()
    quotas = listed(target, "quota")
    brokerctl(source, "acl add User:late --topic audit --operation read").required()
    wait_until("Kafka has the ACL", lambda: "late" in listed(source, "acl"), DEADLINE_SECONDS)
    accepted("finish copies a new ACL", migrate("finish"), "copied 1 ACL")
    report.check(listed(target, "quota") == quotas, "the target's own quota is kept")
    accepted("the user reads the migrated topic", brokerctl(broker.client("users") | login("ann", "new-secret", MECHANISMS[0]), "consume orders"), "first")
    rejected("a target without an authorizer", migrate("--once", Server({}, {}).start().client()), "would be less protected")
    permissive = Server({}, AUTHORIZER | {"super.users": "User:admin", "allow.everyone.if.no.acl.found": "true"}).start()
    outcome = migrate("--once --timeout 5", permissive.client())
    report.check(outcome.is_ok or "AUTHORIZATION_FAILED" in outcome.text, "with ACLs that lock the tool out, it completes or gives the reason")
    rejected_entries()
