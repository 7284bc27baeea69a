"""GSSAPI on a Kafka listener."""

import shutil
import struct
from pathlib import Path

from checks import BROKER, DEADLINE_SECONDS, IS_REFERENCE, Outcome, accepted, properties, rejected, report, run
from clients import bench, both_accepted, both_rejected, brokerctl, probe
from kdc import MODULE, kadmin, module
from pki import PASSWORD, TRUST, keystore, keytool
from servers import AUTHORIZER, Server

from patience import wait_until

GSSAPI = {"sasl.mechanism": "GSSAPI", "sasl.kerberos.service.name": "kafka"}


def keytab(principal: str) -> dict[str, str]:
    return GSSAPI | {"sasl.jaas.config": module(principal)}


def cache(file: str) -> dict[str, str]:
    return GSSAPI | {"sasl.jaas.config": f'{MODULE} useTicketCache=true ticketCache="{file}";'}


def kcat(port: int) -> Outcome:
    return run(f"kcat -L -m 30 -b localhost:{port} -X security.protocol=SASL_PLAINTEXT -X sasl.kerberos.min.time.before.relogin=0")


def client_settings(server: Server) -> None:
    plain = server.client("plain")
    for host in ("127.0.0.1", ""):
        address = f"{host}:{server.ports['plain']}"
        both_accepted(f"the bootstrap address {address}", plain | keytab("admin") | {"bootstrap.servers": address}, "orders")

    def cache_or_keytab(tickets: str, file: str) -> dict[str, object]:
        options = f'useTicketCache=true ticketCache="{tickets}" useKeyTab=true keyTab="{file}" principal="admin" doNotPrompt=true'
        return plain | GSSAPI | {"sasl.jaas.config": f"{MODULE} {options};"}

    run("kinit -c of-ann -kt ann.keytab ann").required()
    for tickets, file in (("tickets", "missing.keytab"), ("missing", "admin.keytab"), ("of-ann", "admin.keytab")):
        both_accepted(f"the cache {tickets} with {file}", cache_or_keytab(tickets, file), "orders")
    rejected("a missing cache and keytab", brokerctl(cache_or_keytab("missing", "missing.keytab")), "keytab missing.keytab: No such file")
    rejected("another principal's keytab", brokerctl(cache_or_keytab("missing", "ann.keytab")), "keytab ann.keytab: ")
    elsewhere = f"env -C / {BROKER.with_name('brokerctl')} --command-config {properties(plain | keytab('admin'))} topic list"
    accepted("a keytab beside the properties file", run(elsewhere), "orders")
    client = {name: value for name, value in (server.client("tls") | keytab("admin")).items() if name not in TRUST}
    keytool(f"-importcert -file ca.crt -keystore jvm.p12 -storepass {PASSWORD}")
    options = f"-Djava.security.krb5.conf=krb5.conf -Djavax.net.ssl.trustStore=jvm.p12 -Djavax.net.ssl.trustStorePassword={PASSWORD}"
    Path("realmless.conf").write_text("[libdefaults]\ndns_lookup_kdc = false\ndns_lookup_realm = false\n")
    accepted("KAFKA_OPTS (brokerctl)", brokerctl(client, "topic list", "", KAFKA_OPTS=options, KRB5_CONFIG="realmless.conf"), "orders")
    accepted("KAFKA_OPTS (bench)", bench(client, KAFKA_OPTS=options, KRB5_CONFIG="realmless.conf"))


def rotation(client: dict[str, object]) -> None:
    run("kinit -c before -kt admin.keytab admin").required()
    run("kvno -c before kafka/localhost").required()
    kadmin("ktadd -k kafka.keytab -e aes256-cts-hmac-sha384-192:normal kafka/localhost")
    both_accepted("a rotated key, without a restart", client | keytab("admin"))
    accepted("a ticket for the previous key", brokerctl(client | cache("before")))
    kadmin("ktremove -k kafka.keytab kafka/localhost old")
    rejected("a ticket for a removed key", brokerctl(client | cache("before")), "authentication failed")


def expired_ticket() -> None:
    Path("strict.conf").write_text(Path("krb5.conf").read_text().replace("[realms]", "clockskew = 2\n[realms]"))
    settings = {"sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.keytab": "kafka.keytab", "sasl.kerberos.config": "strict.conf"}
    server = Server({"plain": "SASL_PLAINTEXT"}, settings).start()
    run("kinit -c brief -l 2s -S kafka/localhost -kt admin.keytab admin").required()
    # A client does not send a ticket that it knows to be expired, so extend the end time in its cache. That follows the service's name, the session
    # key and two other times.
    content = bytearray(Path("brief").read_bytes())
    key = content.rindex(b"\0\0\0\x09localhost") + 13
    end_time = key + 6 + struct.unpack_from(">HI", content, key)[1] + 8
    struct.pack_into(">I", content, end_time, struct.unpack_from(">I", content, end_time)[0] + 3600)
    Path("brief").write_bytes(content)
    client = server.client("plain") | cache("brief")
    wait_until("the ticket expires", lambda: not brokerctl(client).is_ok and "Ticket expired" in server.process.log.read_text(), DEADLINE_SECONDS, 0.5)
    rejected("an expired ticket", brokerctl(client), "authentication failed")
    other = server.client("plain") | keytab("admin") | {"sasl.kerberos.service.name": "web"}
    rejected("another service in the keytab, without a configured principal", brokerctl(other), "authentication failed")


def invalid_settings() -> None:
    shutil.copy("ca.crt", "invalid.keytab")
    for what, settings, reason in [
        ("a missing keytab", {"sasl.kerberos.keytab": "missing.keytab"}, "missing.keytab"),
        ("an invalid keytab", {"sasl.kerberos.keytab": "invalid.keytab"}, "key"),
        ("a keytab without the principal", {"sasl.kerberos.principal": "kafka/other@EXAMPLE.COM"}, "kafka/other"),
        ("an invalid rule", {"sasl.kerberos.principal.to.local.rules": "RULE:[1:$2]"}, "invalid Kerberos rule"),
    ]:
        server = Server({"plain": "SASL_PLAINTEXT"}, {"sasl.enabled.mechanisms": "GSSAPI", "sasl.kerberos.keytab": "kafka.keytab"} | settings)
        rejected(what, server.check(), reason)


def main() -> None:
    kadmin("ktadd -norandkey -k kafka.keytab web/localhost")
    Path("kerberos.jaas").write_text(f"KafkaServer {{ {module('kafka/localhost')} }};")
    # GSSAPI is Kafka's default mechanism.
    server = Server({"plain": "SASL_PLAINTEXT", "tls": "SASL_SSL"}, keystore("broker") | AUTHORIZER | {
        "sasl.kerberos.service.name": "kafka",
        "sasl.kerberos.principal.to.local.rules": "RULE:[2:$1@$0](App@EXAMPLE.COM)s/@.*///L,RULE:[1:$1](a.*)",
        "super.users": "User:admin;User:app;User:ANONYMOUS",
    }).start(KAFKA_OPTS="-Djava.security.auth.login.config=kerberos.jaas")
    plain, tls = server.client("plain"), server.client("tls")
    brokerctl(server.client(), "topic create orders").required()
    both_accepted("a keytab, with TLS", tls | keytab("admin"), "orders")
    both_accepted("a ticket cache", plain | cache("tickets"), "orders")
    both_accepted("a keytab given as a URL", plain | GSSAPI | {"sasl.jaas.config": module("admin").replace('keyTab="', f'keyTab="file://{Path.cwd()}/')})
    both_accepted("a principal that a rule maps", plain | keytab("App/worker"), "orders")
    accepted("mutual authentication after SaslHandshake v0", probe("raw-gssapi", server.ports["plain"], "admin", "admin.keytab"), "orders")
    accepted("kcat", kcat(server.ports["plain"]), "orders")
    accepted("bench", bench(tls | keytab("admin")))
    report.check("orders" not in brokerctl(plain | keytab("ann")).required(), "ACLs apply to the mapped user")
    client_settings(server)
    if not IS_REFERENCE:
        both_rejected("a principal that no rule maps", plain | keytab("web/localhost"), "authentication failed")
        both_rejected("a ticket for another service", plain | keytab("admin") | {"sasl.kerberos.service.name": "web"}, "authentication failed")
        rotation(plain)
        expired_ticket()
        invalid_settings()
