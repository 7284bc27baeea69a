"""The clients of one region: a producer of lines, and the Kafka Streams application that counts their words."""

import os
import random
import subprocess
import tempfile
import threading
import time

from confluent_kafka import KafkaError, KafkaException, Message, Producer

from broker import last_lines, quiet
from ledger import committed
from patience import wait_until

from .clusters import TIMEOUT_SECONDS, Region

APPLICATION, INPUT, OUTPUT = "wordcount", "lines", "counts"
REPARTITION, CHANGELOG = f"{APPLICATION}-words-repartition", f"{APPLICATION}-counts-changelog"
WORDS = [f"word{number}" for number in range(30)]
WORDS_PER_LINE = 3


class Input:
    """Produces lines with unique keys until it is stopped. A fenced or lost cluster may fail any of them."""

    def __init__(self, region: Region, name: str, rate: float) -> None:
        self.name, self.rate = name, rate
        # The wall clock time of each key's acknowledgement, in seconds.
        self.acknowledged: dict[bytes, float] = {}
        self.errors: set[str] = set()
        self.producer = quiet(Producer, {"bootstrap.servers": region.bootstrap, "enable.idempotence": True, "reconnect.backoff.max.ms": 200})
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self._produce, daemon=True)
        self.thread.start()

    def _produce(self) -> None:
        rng, sequence = random.Random(self.name), 0
        try:
            while not self.stopping.wait(1 / self.rate):
                line = " ".join(rng.choices(WORDS, k=WORDS_PER_LINE))
                self.producer.produce(INPUT, line, f"{self.name}-{sequence}", on_delivery=self._record)
                self.producer.poll(0)
                sequence += 1
        except (KafkaException, SystemError) as error:
            # An idempotent producer may treat a rejection as fatal.
            self.errors.add(str(error))

    def _record(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.acknowledged[message.key() or b""] = time.time()
        else:
            self.errors.add(error.name())

    def await_acknowledgement(self) -> None:
        count = len(self.acknowledged)
        wait_until(lambda: f"an acknowledgement for {self.name}, which has the errors {self.errors}", lambda: len(self.acknowledged) > count, TIMEOUT_SECONDS)

    def stop(self, flush_seconds: float = 0) -> None:
        """Abandons the records that are unacknowledged after `flush_seconds`, so that none reaches a cluster later."""
        self.stopping.set()
        self.thread.join()
        self.producer.flush(flush_seconds)
        self.producer.purge()
        self.producer.flush(0)
        del self.producer


class Application:
    """One instance of streams/src/WordCount.java, with an empty state directory."""

    def __init__(self, region: Region) -> None:
        self.region = region
        folder = tempfile.mkdtemp(prefix=f"application-{region.name}.", dir=os.environ["BROKER_TMP"])
        self.log_path = os.path.join(folder, "log")
        # RocksDB unpacks its library into the temporary directory, and a killed process leaves it there.
        options = ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", f"-Djava.io.tmpdir={folder}",
                   f"-Dorg.slf4j.simpleLogger.defaultLogLevel={os.environ.get('COMPAT_LOG', 'warn')}",
                   "-Dorg.slf4j.simpleLogger.showDateTime=true", "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]
        arguments = [APPLICATION, INPUT, OUTPUT, os.path.join(folder, "state"), "exactly_once_v2"]
        with open(self.log_path, "w") as log:
            self.process = subprocess.Popen(["java", *options, "-cp", os.environ["STREAMS_CLASSPATH"], "WordCount", *arguments],
                                            env=os.environ | {"BOOTSTRAP": region.bootstrap}, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def require_running(self) -> None:
        if self.process.poll() is not None:
            raise RuntimeError(f"the application in the {self.region.name} has exited with {self.process.returncode}")

    def _position(self) -> int:
        self.require_running()
        return sum(committed(self.region.bootstrap, APPLICATION, REPARTITION).values())

    def await_commit(self) -> None:
        """Waits for a transaction that has counted words."""
        start = self._position()
        wait_until(f"the application commits in the {self.region.name}", lambda: self._position() > start, TIMEOUT_SECONDS, pause=0.3)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def last_words(self) -> str:
        return last_lines(self.log_path, 40)
