"""Removes from a response what two correct clusters need not agree on: generated ids, times, addresses, free text and the order of keyed lists."""

from typing import Any

import records
from codec import NO_UUID, Message

# Every resource of a case is named CASE_PREFIX, a number and a dash, and then as the case likes.
CASE_PREFIX = "case-"
# Member ids that a case chooses start like this. All others were generated.
CHOSEN_MEMBER_PREFIX = "member-"
DROPPED = {"error_message", "acknowledge_error_message", "batch_index_error_message", "documentation", "cluster_id", "controller_id"}
# Only whether these are positive is compared.
AMOUNTS = {"throttle_time_ms", "transaction_start_time_ms", "last_timestamp", "log_append_time_ms", "timestamp", "port"}
# These are compared relative to the first one seen.
GROUP_EPOCHS = {"member_epoch", "group_epoch", "assignment_epoch"}
SORT_KEYS = (
    "name", "topic", "topic_name", "topic_id", "partition_index", "index", "group_id", "member_id", "transactional_id", "producer_id", "key", "user",
    "node_id", "broker_id", "resource_type", "resource_name", "pattern_type", "principal", "host", "operation", "permission_type", "entity_type", "entity",
    "subtopology_id",
)


class Normalizer:
    """Generated ids are numbered in the order in which they first appear, so it shows whether an id is the same as before."""

    def __init__(self, prefix: str, topic_ids: dict[str, bytes]) -> None:
        self.prefix, self.topic_ids = prefix, topic_ids
        self.reset()

    def reset(self) -> None:
        self.aliases: dict[str, dict[object, str]] = {}
        self.first_epoch = 0

    def alias(self, kind: str, value: object) -> str:
        known = self.aliases.setdefault(kind, {})
        return known.setdefault(value, f"{kind} {len(known) + 1}")

    def message(self, message: Message, ignored: set[str]) -> Message:
        return {name: self.value(name, value, ignored) for name, value in message.items() if name not in DROPPED and name not in ignored}

    def value(self, name: str, value: Any, ignored: set[str]) -> Any:
        if name == "records":
            return [self.message(batch, ignored) for batch in records.summarize(value or b"")]
        if isinstance(value, dict):
            return self.message(value, ignored)
        if isinstance(value, list):
            return sorted((self.value(name, element, ignored) for element in value if not self.is_of_other_case(element)), key=sort_key)
        if name in AMOUNTS and value > 0:
            return "positive"
        if name == "producer_id" and value >= 0:
            return self.alias("producer", value)
        if name in ("client_instance_id", "subscription_id") and value not in (NO_UUID, 0):
            return self.alias(name, value)
        if name == "topic_id":
            names = (name.removeprefix(self.prefix) for name, topic_id in self.topic_ids.items() if topic_id == value)
            return "none" if value == NO_UUID else f"id of {next(names, 'another topic')}"
        if name in GROUP_EPOCHS and value > 0:
            self.first_epoch = self.first_epoch or value
            return f"first{value - self.first_epoch:+}"
        if name in ("member_id", "leader") and value and not value.startswith(CHOSEN_MEMBER_PREFIX):
            return self.alias("member", value)
        if isinstance(value, bytes):
            return value.replace(self.prefix.encode(), b"")
        return value.replace(self.prefix, "") if isinstance(value, str) else value

    def is_of_other_case(self, element: Any) -> bool:
        names = [value for value in element.values() if isinstance(value, str)] if isinstance(element, dict) else []
        # One case tries a blank group id, which cannot have a prefix.
        return any(name.isspace() or (name.startswith(CASE_PREFIX) and not name.startswith(self.prefix)) for name in names)


def sort_key(element: Any) -> str:
    """Elements without a key are matched by position, and keep their order."""
    return repr([element.get(key) for key in SORT_KEYS] if isinstance(element, dict) else element)
