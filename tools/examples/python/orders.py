"""Produces lines to a topic, and consumes them as a member of a consumer group.

usage: orders.py produce TOPIC < lines of key:value
       orders.py consume TOPIC GROUP [COUNT]
"""

import os
import signal
import sys

from confluent_kafka import Consumer, KafkaException, Producer

BOOTSTRAP = os.environ.get("BOOTSTRAP", "127.0.0.1:9092")


def produce(topic, lines):
    # With idempotence, retries do not create duplicates.
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
    failures = []

    def delivered(error, message):
        if error is not None:
            failures.append(f"{message.key()}: {error}")

    for line in lines:
        key, _, value = line.rstrip("\n").partition(":")
        while True:
            try:
                producer.produce(topic, key=key, value=value, on_delivery=delivered)
                break
            except BufferError:
                # The local queue is full: wait for deliveries to complete.
                producer.poll(1)
        producer.poll(0)
    producer.flush()
    if failures:
        sys.exit(f"{len(failures)} records were not delivered; first error: {failures[0]}")


def consume(topic, group, count):
    consumer = Consumer({
        "bootstrap.servers": BOOTSTRAP,
        "group.id": group,
        "auto.offset.reset": "earliest",
        # Commit manually, after the records have been processed.
        "enable.auto.commit": False,
    })
    stopped = []
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: stopped.append(True))

    # Commit before a rebalance, so that the next owner resumes at the right offsets.
    def revoked(consumer, partitions):
        commit(consumer)

    consumer.subscribe([topic], on_revoke=revoked)
    done = 0
    try:
        while not stopped and done != count:
            message = consumer.poll(0.5)
            if message is None:
                commit(consumer)
                continue
            if message.error():
                raise KafkaException(message.error())
            value = message.value()
            print(message.partition(), message.offset(), (message.key() or b"").decode(), "null" if value is None else value.decode(), flush=True)
            done += 1
        commit(consumer)
    finally:
        # Leave the group, so that it rebalances without waiting for the session timeout.
        consumer.close()


def commit(consumer):
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        # _NO_OFFSET means that nothing was consumed since the last commit.
        if error.args[0].name() != "_NO_OFFSET":
            raise


def main():
    match sys.argv[1:]:
        case ["produce", topic]:
            produce(topic, sys.stdin)
        case ["consume", topic, group]:
            consume(topic, group, -1)
        case ["consume", topic, group, count]:
            consume(topic, group, int(count))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
