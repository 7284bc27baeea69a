"""Finds the differences between two transcripts."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from session import Exchange, StepKey, errors


@dataclass(frozen=True)
class Difference:
    api: str
    version: int
    step: str
    field: str
    kafka: str
    broker: str

    def __str__(self) -> str:
        return f"{self.api} v{self.version}, {self.step}: {self.field} is {self.kafka} in Kafka, {self.broker} here"


def show(value: Any) -> str:
    if isinstance(value, list):
        return f"{len(value)} entries" if any(isinstance(element, dict) for element in value) else str(value)
    if isinstance(value, dict):
        return "present"
    return "null" if value is None else '""' if value in ("", b"") else str(value)


def differing_fields(name: str, kafka: Any, broker: Any) -> Iterator[tuple[str, str, str]]:
    if kafka == broker:
        return
    if isinstance(kafka, dict) and isinstance(broker, dict):
        for key in kafka | broker:
            yield from differing_fields(key, kafka.get(key, "absent"), broker.get(key, "absent"))
    elif isinstance(kafka, list) and isinstance(broker, list) and len(kafka) == len(broker) and isinstance(kafka[0], dict):
        for pair in zip(kafka, broker, strict=True):
            yield from differing_fields(name, *pair)
    else:
        yield name, show(kafka), show(broker)


def differences(case: str, key: StepKey, kafka: Exchange, broker: Exchange) -> list[Difference]:
    """Where the errors differ, that is the one difference: the other fields follow from it."""
    api, version, step = key
    kafka_errors, broker_errors = (" and ".join(sorted(errors(exchange.response))) or "NONE" for exchange in (kafka, broker))
    fields = [("error", kafka_errors, broker_errors)] if kafka_errors != broker_errors else differing_fields("", kafka.response, broker.response)
    return [Difference(api, version, ": ".join(filter(None, [case, step])), *field) for field in dict.fromkeys(fields)]
