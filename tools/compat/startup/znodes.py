"""The commands of docs/coordination.md, and applications' znodes next to the cluster metadata."""

import subprocess
from pathlib import Path

from nodes import AUTHORIZER, Node, contains, documented, equal, eventually, fails, launch, metadata, sh

APPLICATION_PATHS = ["/config/application/key", "/config/orders,dev/key", "/admin/app", "/cluster/members/a", "/brokers/app", "/controllers"]


def test_documented_commands() -> None:
    tool = Path("bin/kafka-topics")
    tool.write_text("#!/bin/sh\nexec java -XX:TieredStopAtLevel=1 -cp 'kafka-libs/*' kafka.admin.TopicCommand \"$@\"\n")
    tool.chmod(0o755)
    start, *commands, watch = documented("coordination.md", "ZooKeeper compatibility").splitlines()
    Node("broker", start).ready()
    contains(sh("\n".join(commands)), "Created topic test", "Mode: ")
    assert "test" in metadata().topics
    contains(sh("brokerctl znodes get /app/config"), '{"limit": 5}')
    with open("events", "w") as events:
        subprocess.Popen(["bash", "-c", watch], stdout=events)
    eventually("brokerctl znodes set /app/config changed; grep /app/config events")

    dump, restore = documented("coordination.md", "Importing from ZooKeeper").splitlines()[-1].split("# restore with:")
    sh(f"{dump}; brokerctl znodes rm /app/config; brokerctl znodes rm /app; {restore}")
    contains(sh("brokerctl znodes get /app/config"), "changed")


def use_application_paths(node: Node) -> None:
    for path in APPLICATION_PATHS:
        sh(f"brokerctl znodes set {path} {path}")
    node.kill().start().ready()
    contains(sh("brokerctl znodes dump /"), *APPLICATION_PATHS)
    for path in APPLICATION_PATHS:
        equal(sh(f"brokerctl znodes get {path}").strip(), path)
        sh(f"brokerctl znodes rm {path}")
    fails("brokerctl znodes set /cluster/id other")


def test_application_paths() -> None:
    use_application_paths(launch("node").ready())
    contains(sh("brokerctl znodes ls /config"), "application", "topics")


def test_application_paths_do_not_expose_secured_metadata() -> None:
    use_application_paths(launch("node", f"authorizer.class.name={AUTHORIZER}", "zookeeper.listen=127.0.0.1:2181").ready())
    fails("brokerctl znodes ls /brokers/topics")
    assert "topics" not in sh("brokerctl znodes ls /config")
