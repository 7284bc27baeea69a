"""A broker tiers to an S3 server that is misconfigured, slow, overloaded and killed in turn.

usage: s3_faults.py [--outage SECONDS]
"""

import argparse
import json
import sys
import time
from functools import partial

from confluent_kafka import Consumer, Producer, TopicPartition

from broker import Broker, Report, quiet
from restarts import brokerctl, wait_until
from s3 import S3

TOPIC, RECORD_BYTES = "history", 20_000


def problems(broker: Broker) -> str:
    try:
        brokerctl(broker.bootstrap, "cluster", "--check")
    except RuntimeError as error:
        return str(error).splitlines()[-1]
    return ""


def value(offset: int) -> bytes:
    return str(offset).encode().ljust(RECORD_BYTES, b".")


class Log:
    """A producer, and a consumer that would jump to the end if it were told that its position is gone."""

    def __init__(self, broker: Broker) -> None:
        self.broker, self.sent, self.acknowledged, self.read = broker, 0, 0, 0
        self.producer = quiet(Producer, {"bootstrap.servers": broker.bootstrap, "enable.idempotence": True})
        self.consumer = quiet(Consumer, {"bootstrap.servers": broker.bootstrap, "group.id": "unused", "enable.auto.commit": False, "auto.offset.reset": "latest"})

    def produce(self, count: int) -> None:
        for offset in range(self.sent, self.sent + count):
            self.producer.produce(TOPIC, value(offset), on_delivery=self.delivered)
        self.sent += count
        self.producer.flush(60)

    def delivered(self, error: object, _message: object) -> None:
        self.acknowledged += error is None

    def rewind(self) -> None:
        self.read = 0
        self.consumer.assign([TopicPartition(TOPIC, 0, 0)])

    def reads_to_end(self) -> bool:
        for message in self.consumer.consume(1000, timeout=0.5):
            if message.error() is None:
                if (message.offset(), message.value()) != (self.read, value(self.read)):
                    raise RuntimeError(f"offset {message.offset()} was read where {self.read} comes next, or its value differs")
                self.read += 1
        return self.read == self.sent

    def is_evicted(self) -> bool:
        described = json.loads(brokerctl(self.broker.bootstrap, "--json", "topic", "describe", TOPIC))
        return bool(described["partitions"][0]["local_start_offset"] == self.sent)


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--outage", type=float, default=180, help="for how many seconds the server is down")
    options = parser.parse_args()
    report, s3 = Report("s3-faults"), S3()
    for arguments, cause in ((s3.arguments(secret="wrong"), "SignatureDoesNotMatch"), (s3.arguments(url="s3://misspelled"), "NoSuchBucket")):
        wrong = Broker(*arguments)
        wrong.start()
        wait_until("the health check fails", partial(problems, wrong))
        report.check(cause in problems(wrong), problems(wrong))
        wrong.end()

    broker = Broker(*s3.arguments("log_retention_check_interval_ms=200", "restore_point_interval_ms=2000", "restore_point_retention_ms=0", "remote_delete_delay_ms=0"))
    broker.start()
    brokerctl(broker.bootstrap, "topic", "create", TOPIC, "--partitions", "1", "--config", "remote.storage.enable=true", "--config", "local.retention.ms=1000")
    log = Log(broker)
    s3.proxy.delay_max, s3.proxy.refused_share = 0.2, 0.3
    log.produce(2000)
    wait_until("all records have left the disk", log.is_evicted)
    log.rewind()
    wait_until("the consumer has read everything", log.reads_to_end)
    report.check(s3.proxy.refused > 0, f"{log.read} records were uploaded and read back despite delays and {s3.proxy.refused} 503s")

    s3.proxy.delay_max = s3.proxy.refused_share = 0
    s3.kill()
    broker.kill()
    broker.start()
    log.rewind()
    end = time.monotonic() + options.outage
    while time.monotonic() < end:
        log.produce(5)
        log.reads_to_end()
    wait_until("the health check fails", partial(problems, broker))
    report.check("in the bucket" in problems(broker), problems(broker))
    report.check((log.acknowledged, log.read) == (log.sent, 0), f"without its bucket for {options.outage:.0f} s the broker starts and acknowledges, and the consumer waits")
    s3.start()
    wait_until("the backlog is uploaded", log.is_evicted)
    wait_until("the consumer has read everything", log.reads_to_end)
    brokerctl(broker.bootstrap, "cluster", "--wait", "120")
    wait_until("expired objects are deleted", lambda: broker.metric("broker_remote_deleted_objects_total") > 0)
    report.check(log.read == log.acknowledged, f"afterwards it has read all {log.read} records, and expired objects are deleted")
    log.consumer.close()
    return report.close(broker)


if __name__ == "__main__":
    sys.exit(main())
