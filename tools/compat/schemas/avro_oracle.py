"""Compares compatibility verdicts, stored texts and encoded records with those of Avro's Java library."""

import argparse
import collections
import http.client
import json
import subprocess
import sys
from base64 import b64decode
from typing import Any

from avro_pairs import Generator

import ports
from broker import Broker, Report
from patience import wait_until

# Records are compared for one pair in this many.
RECORD_INTERVAL = 20


def call(connection: http.client.HTTPConnection, path: str, body: Any = None) -> Any:
    connection.request("GET" if body is None else "POST", path, body if body is None or isinstance(body, bytes) else json.dumps(body).encode())
    return json.load(connection.getresponse())


def encodings(proxy: http.client.HTTPConnection, schema_id: int, text: bytes) -> list[Any]:
    """The payload of a JSON text, and that of its decoded form."""
    payloads = []
    for _ in range(2):
        produced = call(proxy, f"/v1/topics/t/records?partition=0&schema={schema_id}", text)
        if "error" in produced:
            return [produced]
        raw, decoded = (call(proxy, f"/v1/topics/t/records?from=0:{produced['offset']}&decode={flag}")["records"][0] for flag in (False, True))
        payloads.append(b64decode(raw["value_base64"])[5:])
        text = json.dumps(decoded["value"]).encode()
    return payloads


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--classpath", required=True)
    parser.add_argument("--pairs", type=int, default=10_000)
    parser.add_argument("--seed", type=int, default=1)
    options, report = parser.parse_args(), Report("avro")
    generator = Generator(options.seed)
    pairs = [[json.dumps(schema) for schema in generator.pair()] for _ in range(options.pairs)]
    output = subprocess.check_output(["java", "-cp", options.classpath, "Oracle"], input="\n".join(map("\t".join, pairs)), text=True)
    expected = [line.split("\t") for line in output.splitlines()]

    addresses = [f"127.0.0.1:{ports.free()}" for _ in range(2)]
    broker = Broker("--schema-registry", addresses[0], "--http-proxy", addresses[1])
    broker.start()
    registry, proxy = (http.client.HTTPConnection(address, timeout=60) for address in addresses)
    wait_until("the node is ready", lambda: call(registry, "/") == {}, 60)
    compared: dict[str, list[tuple[object, object]]] = collections.defaultdict(list)
    for number, ((reader, writer), (verdict, text, datum, payload)) in enumerate(zip(pairs, expected, strict=True)):
        stored = call(registry, f"/subjects/{number}/versions", {"schema": writer})
        compared["texts"].append((stored.get("schema", stored), text))
        checked = call(registry, f"/compatibility/subjects/{number}/versions/1?verbose=true", {"schema": reader})
        assert "id" in stored and checked.get("error_code") in (None, 42201), f"pair {number}: {stored} {checked}"
        ours = "INVALID" if checked.get("error_code") == 42201 else "COMPATIBLE" if checked["is_compatible"] else "INCOMPATIBLE"
        compared["verdicts"].append(((ours, reader, writer), (verdict, reader, writer)))
        if number % RECORD_INTERVAL == 0:
            compared["records"].append(((encodings(proxy, stored["id"], b64decode(datum)), writer), ([b64decode(payload)] * 2, writer)))
    report.say(f"Java's verdicts: {dict(collections.Counter(line[0] for line in expected))}")
    for name, results in compared.items():
        different = sorted((f"\nours {ours}\nJava {theirs}" for ours, theirs in results if ours != theirs), key=len)
        report.check(not different, f"{len(different)} of {len(results)} {name} differ{''.join(different[:3])}")
    return report.close(broker)


sys.exit(main())
