"""bench and brokerctl outlast SASL sessions (KIP-368)."""

import json

from checks import BROKER, accepted, properties, report, run
from clients import PLAIN, brokerctl, login
from kdc import module
from kerberos import keytab
from pki import keystore
from servers import Server, of_listener

LOAD = "produce --rate 200 --partitions 2 --connections 2"


def main() -> None:
    modules = {"gssapi.sasl.jaas.config": module("kafka/localhost"), "plain.sasl.jaas.config": f'{PLAIN} user_ann="secret";'}
    server = Server({"tls": "SASL_SSL"}, keystore("broker") | of_listener("tls", modules) | {
        "sasl.enabled.mechanisms": "GSSAPI,PLAIN", "sasl.kerberos.service.name": "kafka", "connections.max.reauth.ms": 3000,
        "transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1, "transaction.state.log.num.partitions": 1,
        "offsets.topic.num.partitions": 1,
    }).start()
    ticket, password = server.client("tls") | keytab("admin"), server.client("tls") | login("ann", "secret")
    for client, command in [
        (ticket, f"{LOAD} --topic first --consumers 1"),
        (password, f"{LOAD} --topic unacknowledged --acks 0"),
        (password, f"{LOAD} --topic transactions --transactional --transaction-records 50"),
        (password, "commits --topic first --members 1"),
    ]:
        outcome = run(f"{BROKER.with_name('bench')} {command} --command-config {properties(client)} --duration 7s --warmup 0s --quiet --json")
        result, _ = json.JSONDecoder().raw_decode(outcome.required())
        lost = result["errors"].get("CONNECTION_LOST", 0)
        reconnects = result["reconnects"] + (result.get("end_to_end") or {}).get("reconnects", 0)
        report.check(not lost and not reconnects, f"bench {command}: {lost} records lost their connection, {reconnects} reconnects")
    # It uses one connection to the source until the topic has been idle for longer than a session.
    sides = f"--from {properties(ticket)} --to {properties(Server({}, {}, is_kafka=False).start().client())} --topic first"
    brokerctl({}, f"migrate --once {sides}").required()
    accepted("brokerctl", brokerctl({}, f"migrate finish --quiet 4 {sides}"), "switched 1 topic")
