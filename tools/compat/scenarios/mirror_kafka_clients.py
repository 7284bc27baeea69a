"""The clients of mirror_kafka.py: a workload that knows what it has written, and functions that read a cluster's state."""

import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from broker import quiet
from patience import wait_until

TIMEOUT_SECONDS = 60
PARTITIONS = 3
ORDERS, EVENTS, STATE = "app-orders", "app-events", "app-state"
TOPICS: dict[str, dict[str, str]] = {
    ORDERS: {},
    EVENTS: {"message.timestamp.type": "LogAppendTime"},
    STATE: {"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01"},
}
# The protocol and the topic of each group.
GROUPS = {"billing": ("classic", ORDERS), "audit": ("consumer", EVENTS)}
STATE_KEYS = 50


class Record(NamedTuple):
    partition: int
    offset: int
    key: bytes | None
    value: bytes | None
    headers: Any
    # The type and the time.
    timestamp: tuple[int, int]


def client(kind: Any, bootstrap: str, settings: dict[str, object] | None = None) -> Any:
    return quiet(kind, {"bootstrap.servers": bootstrap, **(settings or {})})


def create_topic(bootstrap: str, topic: str, partitions: int = 1, config: dict[str, str] | None = None) -> None:
    admin = client(AdminClient, bootstrap)
    admin.create_topics([NewTopic(topic, partitions, 1, config=config or {})])[topic].result(TIMEOUT_SECONDS)
    wait_until(f"{topic} is in the metadata", lambda: topic in admin.list_topics(timeout=TIMEOUT_SECONDS).topics, TIMEOUT_SECONDS)


def delete_topic(bootstrap: str, topic: str) -> None:
    admin = client(AdminClient, bootstrap)
    admin.delete_topics([topic])[topic].result(TIMEOUT_SECONDS)
    wait_until(f"{topic} is deleted", lambda: topic not in admin.list_topics(timeout=TIMEOUT_SECONDS).topics, TIMEOUT_SECONDS)


def produce(bootstrap: str, topic: str, values: Iterable[bytes]) -> None:
    """Writes one batch per value to partition 0. Raises KafkaException if one is rejected."""
    producer = client(Producer, bootstrap, {"enable.idempotence": True, "message.timeout.ms": TIMEOUT_SECONDS * 1000})
    errors: list[KafkaError | None] = []
    # Otherwise, the client waits for a timer before it requests a producer id.
    producer.list_topics(topic, TIMEOUT_SECONDS)
    for value in values:
        producer.produce(topic, value, b"key", partition=0, headers=[("origin", b"scenario")], on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        if errors[-1] is not None:
            raise KafkaException(errors[-1])


def produce_batch(bootstrap: str, topic: str, values: list[bytes]) -> None:
    """Writes all values to partition 0 in one compressed batch."""
    size = 2 * sum(map(len, values))
    settings = {"compression.type": "zstd", "batch.size": size, "message.max.bytes": size, "batch.num.messages": len(values), "linger.ms": TIMEOUT_SECONDS * 1000}
    producer = client(Producer, bootstrap, settings)
    producer.list_topics(topic, TIMEOUT_SECONDS)
    for value in values:
        producer.produce(topic, value, partition=0)
    producer.flush(TIMEOUT_SECONDS)


def read(bootstrap: str, topic: str, isolation: str = "read_committed") -> list[Record]:
    """All records that are visible at this isolation level, by partition and offset."""
    settings = {"group.id": "reader", "isolation.level": isolation, "enable.auto.commit": False, "enable.partition.eof": True, "check.crcs": True,
                "fetch.wait.max.ms": 10}
    consumer = client(Consumer, bootstrap, settings)
    records: list[Record] = []

    def poll() -> bool:
        for message in consumer.consume(10_000, 0.02):
            if message.error() is None:
                records.append(Record(message.partition(), message.offset(), message.key(), message.value(), message.headers(), message.timestamp()))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(message.partition())
            else:
                raise KafkaException(message.error())
        return not unread

    try:
        metadata = consumer.list_topics(topic, TIMEOUT_SECONDS).topics[topic]
        if metadata.error is not None:
            raise KafkaException(metadata.error)
        unread = set(metadata.partitions)
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unread])
        wait_until(lambda: f"partitions {unread} of {topic} are read to their ends", poll, TIMEOUT_SECONDS, pause=0)
    finally:
        consumer.close()
    return sorted(records, key=lambda record: (record.partition, record.offset))


def group_offsets(bootstrap: str, group: str) -> dict[int, tuple[int, str]]:
    """The committed offset and its metadata for each partition that has one."""
    consumer = client(Consumer, bootstrap, {"group.id": group, "enable.auto.commit": False})
    found = consumer.committed([TopicPartition(GROUPS[group][1], partition) for partition in range(PARTITIONS)], TIMEOUT_SECONDS)
    consumer.close()
    return {partition.partition: (partition.offset, partition.metadata) for partition in found if partition.offset >= 0}


class Loop:
    """Repeats a step in a thread."""

    def __init__(self, step: Callable[[], None]) -> None:
        self.stopping = threading.Event()
        self.error: Exception | None = None
        self.thread = threading.Thread(target=self.run, args=(step,), daemon=True)
        self.thread.start()

    def run(self, step: Callable[[], None]) -> None:
        try:
            while not self.stopping.wait(0.02):
                step()
        except Exception as error:
            self.error = error
            raise

    def stop(self) -> None:
        """Raises the error of a step that has failed."""
        self.stopping.set()
        self.thread.join()
        if self.error is not None:
            raise self.error


class Workload:
    """Two transactional producers write to ORDERS and STATE in overlapping transactions, and an idempotent one writes to EVENTS."""

    def __init__(self) -> None:
        self.rounds = 0
        self.committed: list[bytes] = []
        self.aborted: list[bytes] = []
        self.events: list[bytes] = []
        # The latest committed value of each key of STATE; None is a tombstone.
        self.state: dict[bytes | None, bytes | None] = {}

    def connect(self, bootstrap: str) -> None:
        """Starts new producers, with the same transactional ids in each cluster."""

        def transactional(codec: str) -> Any:
            producer = client(Producer, bootstrap, {"transactional.id": f"writer-{codec}", "compression.type": codec, "retry.backoff.ms": 10})
            producer.init_transactions(TIMEOUT_SECONDS)
            for topic in (ORDERS, STATE):
                producer.list_topics(topic, TIMEOUT_SECONDS)
            return producer

        self.idempotent = client(Producer, bootstrap, {"enable.idempotence": True, "compression.type": "gzip"})
        with ThreadPoolExecutor() as pool:
            self.transactional = list(pool.map(transactional, ("lz4", "zstd")))

    def write_round(self) -> None:
        """One transaction per producer, of which every third is aborted."""
        transactions = [(2 * self.rounds + index, producer) for index, producer in enumerate(self.transactional)]
        written = [self.begin(producer, number) for number, producer in transactions]
        for (number, producer), (orders, state) in zip(transactions, written, strict=True):
            if number % 3 == 2:
                producer.abort_transaction(TIMEOUT_SECONDS)
                self.aborted += orders
            else:
                producer.commit_transaction(TIMEOUT_SECONDS)
                self.committed += orders
                self.state |= state
        for index in range(30):
            self.events.append(f"event {self.rounds}.{index}".encode())
            self.idempotent.produce(EVENTS, self.events[-1], partition=index % PARTITIONS)
        self.idempotent.flush(TIMEOUT_SECONDS)
        self.rounds += 1

    @staticmethod
    def begin(producer: Any, number: int) -> tuple[list[bytes], dict[bytes | None, bytes | None]]:
        """Leaves a transaction open, and returns what it has written to ORDERS and STATE."""
        producer.begin_transaction()
        orders = [f"order {number}.{index} ".encode().ljust(300, b"x") for index in range(30)]
        for index, value in enumerate(orders):
            headers = [("transaction", str(number).encode()), ("null", None), ("empty", b"")]
            producer.produce(ORDERS, value, f"customer-{index}", partition=index % PARTITIONS, headers=headers)
        state: dict[bytes | None, bytes | None] = {}
        for serial in range(7 * number, 7 * number + 7):
            key = f"key-{serial % STATE_KEYS}".encode()
            state[key] = f"state {serial}".encode() if serial % 9 else None
            producer.produce(STATE, state[key], key)
        # An abort drops the records that are not sent yet.
        producer.flush(TIMEOUT_SECONDS)
        return orders, state


class Member:
    """The only member of a group, in one cluster after the other."""

    def __init__(self, group: str) -> None:
        self.group = group
        self.protocol, self.topic = GROUPS[group]
        self.values: list[bytes] = []

    def start(self, bootstrap: str, records_per_poll: int) -> None:
        # After a switch, a missing offset is an error.
        settings = {"group.id": self.group, "group.protocol": self.protocol, "enable.auto.commit": False,
                    "auto.offset.reset": "error" if self.values else "earliest"}
        self.consumer = client(Consumer, bootstrap, settings)
        self.consumer.subscribe([self.topic])
        self.loop = Loop(lambda: self.poll(records_per_poll))

    def poll(self, count: int) -> None:
        offsets = {}
        for message in self.consumer.consume(count, 0.1):
            if message.error() is not None:
                raise KafkaException(message.error())
            self.values.append(message.value())
            offsets[message.partition()] = TopicPartition(self.topic, message.partition(), message.offset() + 1, f"after {len(self.values)} records")
        if offsets:
            self.consumer.commit(offsets=list(offsets.values()), asynchronous=False)

    def stop(self) -> None:
        self.loop.stop()
        self.consumer.close()
