"""The differences that docs/protocol.md lists: the rows of the tables under SECTION."""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from codec import REPOSITORY
from compare import Difference

PAGE = "docs/protocol.md"
SECTION = "\n## Differences from Kafka\n"


def matches(pattern: str, *texts: str) -> bool:
    return any(re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), text) for text in texts)


def cells_of(difference: Difference) -> list[list[str]]:
    """For each column, the texts that a pattern may match."""
    return [[difference.api, f"{difference.api} v{difference.version}"], [difference.step], [difference.field], [difference.kafka], [difference.broker]]


@dataclass(frozen=True)
class Row:
    line: int
    # For request, step, field, Kafka's value and this broker's: alternative patterns.
    columns: tuple[tuple[str, ...], ...]

    def matches(self, difference: Difference) -> bool:
        return all(any(matches(pattern, *texts) for pattern in column) for column, texts in zip(self.columns, cells_of(difference), strict=True))

    def unused_patterns(self, differences: list[Difference]) -> Iterator[str]:
        found = [cells_of(difference) for difference in differences if self.matches(difference)]
        for index, column in enumerate(self.columns):
            yield from (pattern for pattern in column if not any(matches(pattern, *cells[index]) for cells in found))


def read() -> list[Row]:
    before, _, rest = (REPOSITORY / PAGE).read_text().partition(SECTION)
    rows = []
    for number, line in enumerate(rest.partition("\n## ")[0].splitlines(), (before + SECTION).count("\n") + 1):
        if line.startswith("| `"):
            *cells, reason = line.strip("|").split("|")
            columns = tuple(tuple(re.findall("`([^`]+)`", cell)) for cell in cells)
            if len(columns) != 5 or not all(columns) or not reason.strip():
                raise ValueError(f"{PAGE}:{number}: expected five cells with patterns in backticks, and a reason")
            rows.append(Row(number, columns))
    return rows
