"""Fills a secured cluster, then runs its arguments with the console's URL and the pid of a node to kill."""

import json
import subprocess
import sys

from confluent_kafka import Consumer, Producer, TopicPartition

from broker import quiet
from patience import wait_until
from secured import SecuredCluster

cluster = SecuredCluster()
cluster.add_user("alice", "orders")
fields = [{"name": "id", "type": "long", "doc": "<img src=x onerror=alert(1)>"}, {"name": "note", "type": "string", "default": ""}]
for topic, replicas in (("orders", 3), ("payroll", 1)):
    cluster.api("topics", {"name": topic, "partitions": 3, "replicas": replicas})
    for count in (1, 2):
        cluster.api(f"registry/subjects/{topic}-value/versions", {"schema": json.dumps({"type": "record", "name": topic, "fields": fields[:count]})})
    for partition in range(3):
        value = {"json": json.dumps({"id": 2**53 + partition, "note": "<b>paid</b>"})}
        cluster.api(f"topics/{topic}/records", {"partition": partition, "key": {"base64": "AAAAAAAAEJI="}, "value": value})

producer = quiet(Producer, cluster.client_config("admin") | {"transactional.id": "payroll"})
producer.init_transactions(120)
for text, end in (("withdrawn", producer.abort_transaction), ("confirmed", producer.commit_transaction)):
    producer.begin_transaction()
    producer.produce("orders", text, partition=0)
    producer.flush(120)
    end(120)

# This group has committed only one of its three partitions.
consumer = quiet(Consumer, cluster.client_config("alice") | {"group.id": "orders-live", "enable.auto.commit": False, "max.poll.interval.ms": 900_000})
consumer.subscribe(["orders"])
wait_until("an assignment", lambda: consumer.poll(0.1) or consumer.assignment(), 120)
consumer.commit(offsets=[TopicPartition("orders", 1, 0)], asynchronous=False)
for group in ("orders-idle", "payroll"):
    offsets = [{"topic": topic, "partition": partition, "offset": 1} for topic in ("orders", "payroll") for partition in range(3)]
    cluster.api(f"group/offsets?id={group}", {"offsets": offsets})

status = subprocess.call([*sys.argv[1:], f"https://127.0.0.1:{cluster.brokers[1].admin}/", str(cluster.brokers[3].process.pid)])
sys.exit(status or cluster.panicked())
