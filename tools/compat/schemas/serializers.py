"""Three languages write and read each other's records, in three formats with references, while the registry's leader is killed.

An agent reads requests as JSON lines and prints {"result": …} or {"error": …}. It registers the schema and returns `value` encoded, or,
if the request has `encoded`, returns the customer's name. It uses a new registry client each time, so nothing is cached.
"""

import argparse
import json
import subprocess
import sys
from base64 import b64decode, b64encode
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer

from broker import Report, quiet
from patience import wait_until
from secured import CA, SecuredCluster

HERE = Path(__file__).parent
FORMATS = ("AVRO", "JSON", "PROTOBUF")
TOPICS = [f"shop-{kind}-{language}" for kind in FORMATS for language in ("Python", "JS", "Go")]
CUSTOMER = {
    "AVRO": {"type": "record", "name": "Customer", "namespace": "shop", "fields": [{"name": "name", "type": "string"}]},
    "JSON": {"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]},
}
CUSTOMER_PROTO = 'syntax = "proto3"; package shop; message Customer { string name = 1; }'
ORDER_PROTO = """syntax = "proto3"; package shop; import "shop/customer.proto"; import "google/protobuf/timestamp.proto";
message Other {}
message Order { Customer customer = 1; google.protobuf.Timestamp at = 2; map<string, int64> counts = 3; optional string %s = 4; message Line {} }"""


def new_schema(kind: str, name: str, folder: Path) -> dict[str, Any]:
    """A compatible version that is unique to `name`."""
    if kind == "PROTOBUF":
        (folder / "shop").mkdir(parents=True)
        (folder / "shop/customer.proto").write_text(CUSTOMER_PROTO)
        (folder / "order.proto").write_text(ORDER_PROTO % name)
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "-oset", "order.proto"], cwd=folder, check=True)
        return {"descriptors": b64encode((folder / "set").read_bytes()).decode()}
    reference, schema = {
        "AVRO": ("shop.Customer", {"type": "record", "name": "Order", "doc": name, "fields": [{"name": "customer", "type": "shop.Customer"}]}),
        "JSON": ("customer.json", {"type": "object", "title": name, "properties": {"customer": {"$ref": "customer.json"}}}),
    }[kind]
    return {"schema": {"schemaType": kind, "schema": json.dumps(schema), "references": [{"name": reference, "subject": f"shop-{kind}", "version": 1}]}}


class Agent:
    def __init__(self, cluster: SecuredCluster, language: str, *command: str | Path) -> None:
        self.cluster, self.language, self.calls = cluster, language, 0
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, request: dict[str, Any]) -> dict[str, str]:
        """Uses the running nodes in turn, as a load balancer does."""
        assert self.process.stdin and self.process.stdout
        nodes, self.calls = self.cluster.alive(), self.calls + 1
        url = f"https://127.0.0.1:{self.cluster.brokers[nodes[self.calls % len(nodes)]].registry}"
        print(json.dumps({"url": url, "ca": CA, "user": "app", "password": "app-secret"} | request), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())

    def write(self, number: int, written: dict[str, Any]) -> None:
        for kind in FORMATS:
            name = f"{self.language}_{kind}_{number}".lower()
            request = {"format": kind, "topic": f"shop-{kind}-{self.language}", "value": {"customer": {"name": name}}}
            request |= new_schema(kind, name, Path(self.cluster.folder, name))
            response = self.call(request)
            # After round 0, the node that was asked may have been killed.
            if "error" in response and number > 0:
                response = self.call(request)
            assert "result" in response, f"{name}: {response['error']}"
            written[name] = request | {"encoded": response["result"]}


def run_round(cluster: SecuredCluster, agents: list[Agent], number: int, producer: Producer) -> dict[str, Any]:
    written: dict[str, Any] = {}
    leader = cluster.brokers[cluster.api("topics/__broker_schemas")["partitions"]["items"][0]["leader"]]
    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(agent.write, number, written) for agent in agents]
        if number > 0:
            wait_until("the first registrations", lambda: len(written) > number % 6, 120, pause=0.001)
            leader.kill()
        for writer in writers:
            writer.result()
    for name, request in written.items():
        producer.produce(request["topic"], b64decode(request["encoded"]), name)
    if number > 0:
        leader.start()
    wait_until("all replicas are in sync", lambda: not cluster.api("cluster")["problems"], 120)
    return written


def consume(cluster: SecuredCluster, count: int) -> dict[str, str]:
    consumer = quiet(Consumer, cluster.client_config("app") | {"group.id": "shop", "auto.offset.reset": "earliest"})
    consumer.subscribe(TOPICS)
    records = consumer.consume(count, 120)
    consumer.close()
    return {record.key().decode(): b64encode(record.value()).decode() for record in records}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--go", required=True)
    parser.add_argument("--kills", type=int, default=20)
    options, report, cluster = parser.parse_args(), Report("serializers"), SecuredCluster()
    cluster.add_user("app", "shop")
    for topic in TOPICS:
        cluster.api("topics", {"name": topic, "configs": {"confluent.value.schema.validation": True, "schema.validation.level": "payload"}})
    for kind, schema in CUSTOMER.items():
        cluster.api(f"registry/subjects/shop-{kind}/versions", {"schemaType": kind, "schema": json.dumps(schema)})
    agents = [Agent(cluster, "Python", sys.executable, HERE / "agent.py"), Agent(cluster, "JS", "node", HERE / "agent.js"), Agent(cluster, "Go", options.go)]
    producer = quiet(Producer, cluster.client_config("app") | {"enable.idempotence": True})

    written: dict[str, Any] = {}
    for number in range(options.kills + 1):
        written |= run_round(cluster, agents, number, producer)
    producer.flush(120)
    errors: list[KafkaError] = []
    producer.produce(TOPICS[0], "text", on_delivery=lambda error, _: errors.append(error))
    producer.flush(120)
    report.check(errors == [KafkaError.INVALID_RECORD], f"a record without a schema is rejected: {errors}")

    for broker in cluster.brokers.values():
        broker.kill()
    cluster.start()
    report.check(consume(cluster, len(written)) == {name: it["encoded"] for name, it in written.items()}, f"{len(written)} records pass validation")
    for node in cluster.brokers:
        stored = {version["id"]: version["schema"] for version in cluster.api("registry/schemas", node=node)}
        wrong = [name for name, it in written.items() if name not in stored.get(int.from_bytes(b64decode(it["encoded"])[1:5]), "")]
        report.check(not wrong, f"after {options.kills} leader kills and one of all nodes, each id has its schema on node {node} {wrong or ''}")
    for agent in agents:
        failures = {name: response for name, it in written.items() if (response := agent.call(it)) != {"result": name}}
        report.check(not failures, f"{agent.language} decodes all records {failures or ''}")
        for change, cause in (({"password": "wrong"}, "invalid credentials"), ({"topic": "other"}, "lacks the permission")):
            response = agent.call({key: value for key, value in written["go_avro_0"].items() if key != "encoded"} | change)
            report.check(cause in response.get("error", ""), f"{agent.language} reports {change}")
    return report.close(cluster)


sys.exit(main())
