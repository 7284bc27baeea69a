"""The image's stand-ins for Kafka's tools create SCRAM users. They run from an overlay of /usr, without a container engine."""

import os
import shutil
from pathlib import Path

from nodes import REPOSITORY, Node, configure, contains, equal, fails, round_trip, sh

SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
ALTER = "--alter --entity-type users --entity-name"
BEFORE_START = f"kafka-configs --zookeeper zookeeper.invalid:2181 {ALTER}"


def install() -> None:
    shutil.copytree(REPOSITORY / "tools/packaging/image", "usr/lib/broker")
    sh("mkdir usr/bin; cp -P bin/broker usr/bin; mount -t overlay overlay -o lowerdir=$PWD/usr:/usr /usr; mount -t tmpfs tmpfs /dev/shm")
    os.environ["PATH"] = f"/usr/lib/broker/bin:{os.environ['PATH']}"
    Path("server.jaas").write_text(f'KafkaServer {{ {SCRAM_MODULE} username="admin" password="of-module"; }};')


def start(inter_broker: str = "PLAINTEXT", overrides: str = "") -> Node:
    configure("node", "journal.file.bytes=4M", f"inter.broker.listener.name={inter_broker}", "sasl.mechanism.inter.broker.protocol=SCRAM-SHA-256")
    variables = {"KAFKA_LISTENERS": "PLAINTEXT://:9092,SASL_PLAINTEXT://:9093", "KAFKA_OPTS": "-Djava.security.auth.login.config=server.jaas"}
    return Node("node", f"kafka-server-start node.properties {overrides}", **variables).ready()


def login(user: str, password: str, bits: int = 256, module: str = SCRAM_MODULE) -> str:
    mechanism = f"SCRAM-SHA-{bits}" if module == SCRAM_MODULE else "PLAIN"
    jaas = f'{module} username="{user}" password="{password}";'
    Path("client").write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\nsasl.jaas.config={jaas}\n")
    return "-b localhost:9093 --command-config client"


def refused(flags: str) -> None:
    fails(f"brokerctl {flags} topic list", "invalid credentials")


def test_kafka_configs_before_the_start() -> None:
    install()
    sh(f"{BEFORE_START} admin --add-config 'SCRAM-SHA-256=[password=first],SCRAM-SHA-512=[iterations=8192,password=a b=c]'")
    node = start("SASL_PLAINTEXT")
    round_trip("full-access", login("admin", "first"))
    sh(f"brokerctl {login('admin', 'a b=c', 512)} topic list")
    refused(login("admin", "of-module"))
    equal(sh("find /dev/shm -type f -name users"), "")
    fails(f"{BEFORE_START} late --add-config 'SCRAM-SHA-256=[password=x]'", "use --bootstrap-server")
    node.stop()
    sh(f"{BEFORE_START} admin --add-config 'SCRAM-SHA-256=[password=second]'")
    start("SASL_PLAINTEXT")
    sh(f"brokerctl {login('admin', 'second')} topic list")
    refused(login("admin", "first"))


def test_format_creates_users_once_and_kafka_configs_changes_them() -> None:
    install()
    format_command = """kafka-storage format -g -t x --add-scram 'SCRAM-SHA-512=[name="bob",password="first"]'"""
    sh(format_command)
    node = start()
    round_trip("full-access", login("bob", "first", 512))
    refused(login("bob", "first", 256))
    refused(login("admin", "of-module"))
    sh(f"kafka-configs --bootstrap-server localhost:9092 {ALTER} bob --add-config 'SCRAM-SHA-512=[password=second,iterations=5000]'")
    contains(sh("kafka-configs --bootstrap-server localhost:9092 --describe --user bob"), "'bob' are SCRAM-SHA-512=iterations=5000")
    node.stop()
    sh(format_command)
    start()
    sh(f"brokerctl {login('bob', 'second', 512)} topic list")


def test_inter_broker_login_is_created_and_overrides_are_literal() -> None:
    install()
    plain = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    start("SASL_PLAINTEXT", rf"""--override 'listener.name.sasl_plaintext.plain.sasl.jaas.config={plain} user_ann="a\\b";'""")
    round_trip("full-access", login("admin", "of-module"))
    sh("brokerctl " + login("ann", r"a\\\\b", module=plain) + " topic list")


def test_invalid_credentials_record_nothing() -> None:
    install()
    for config, message in [
        ("SCRAM-SHA-256=[password=x],producer_byte_rate=1", "use brokerctl quota"),
        ("SCRAM-SHA-256=[password=x],SCRAM-SHA-512=[iterations=1,password=x]", "iterations must be"),
        ("SCRAM-SHA-256=[]", "a password is required"),
        ("SCRAM-SHA-1=[password=x]", "expected SCRAM-SHA-256"),
    ]:
        fails(f"{BEFORE_START} ann --add-config '{config}'", message)
    fails("kafka-storage format --add-scram 'SCRAM-SHA-256=[password=x]'", "a user name is required")
    equal(sh("ls /dev/shm"), "")
    sh("install -d -o nobody /dev/shm/broker-users.localhost")
    fails("kafka-server-start server.properties", "belongs to another user")
