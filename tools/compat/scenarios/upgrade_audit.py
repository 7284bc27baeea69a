"""Nodes 1 and 2 are upgraded, and node 3 runs release 0.3.0. The console of node 1 deletes groups that all three nodes coordinate, as an operator and as a user.

Each deletion must have exactly one audit record.
usage: upgrade_audit.py OLD_PROGRAM
"""

import base64
import json
import os
import sys
import urllib.request
from collections import Counter
from functools import partial
from pathlib import Path

from confluent_kafka.admin import AdminClient

from broker import Report, quiet
from cluster import Cluster
from restarts import a_cluster, brokerctl, wait_until

GROUPS = [f"group-{number}" for number in range(12)]
SECURITY = ['--set=bootstrap_users=user_alice="password"', "--set=super_users=User:alice"]
LOGIN = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-256", "sasl.username": "alice", "sasl.password": "password"}


def deletions(cluster: Cluster) -> list[dict]:
    lines = [line for broker in cluster.brokers.values() for line in Path(broker.log_path).read_text().splitlines()]
    records = [json.loads(text) for line in lines if (text := line.partition("administrative change record=")[2])]
    return [record for record in records if record["operation"] == "DeleteGroups"]


def check(report: Report, old: str, principal: str) -> None:
    cluster, is_user = a_cluster(), principal != "operator"
    login = LOGIN if is_user else {}
    headers = {"Authorization": "Basic " + base64.b64encode(b"alice:password").decode()} if is_user else {}
    properties = Path(cluster.folder, "client.properties")
    properties.write_text("".join(f"{name}={value}\n" for name, value in login.items()))
    operate = partial(brokerctl, cluster.bootstrap, "--command-config", str(properties))
    for broker in cluster.brokers.values():
        broker.command[0] = old
        if is_user:
            broker.command[1:3] = [f"--set=listeners=SASL_PLAINTEXT://{broker.bootstrap}", *SECURITY]
    cluster.start()
    for node in (1, 2):
        broker = cluster.brokers[node]
        broker.stop()
        broker.command[0] = os.environ["BROKER_BIN"]
        broker.start()
        operate("cluster", "--wait", "120")
    operate("topic", "create", "t", "--partitions", "1")
    for group in GROUPS:
        operate("group", "reset", group, "--topic", "t", "--to-offset", "0", "--execute")
    admin = quiet(AdminClient, {"bootstrap.servers": cluster.bootstrap, **login})
    coordinators = {described.result().coordinator.id for described in admin.describe_consumer_groups(GROUPS).values()}
    report.check(coordinators == {1, 2, 3}, f"the groups have the coordinators {sorted(coordinators)}")
    for group in GROUPS:
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{cluster.brokers[1].admin}/v1/group?id={group}", headers=headers, method="DELETE")).close()
    wait_until("the deletions are logged", lambda: len(deletions(cluster)) >= len(GROUPS))
    for broker in cluster.brokers.values():
        broker.kill()
    found = Counter((record["resource"], record["principal"], record["outcome"]) for record in deletions(cluster))
    report.check(found == Counter((group, principal, "success") for group in GROUPS), f"{len(GROUPS)} deletions by {principal} have {found.total()} records")
    report.check(not cluster.panicked(), "no panic in the brokers' logs")


def main() -> int:
    report = Report("upgrade-audit")
    for principal in ("operator", "User:alice"):
        check(report, sys.argv[1], principal)
    return report.close()


if __name__ == "__main__":
    sys.exit(main())
