"""A page's code blocks, headings and links, and the outcome of checking one of them."""

import re
import textwrap
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from subprocess import CompletedProcess

FENCE = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`([^`]+)`")


@dataclass
class Outcome:
    """One check, which has passed if `error` is empty."""

    subject: str
    error: str = ""

    @staticmethod
    def of(subject: str, result: CompletedProcess[str]) -> "Outcome":
        return Outcome(subject, f"exit code {result.returncode}: {(result.stderr or result.stdout).strip()}" if result.returncode else "")


class Page:
    def __init__(self, path: Path) -> None:
        self.path, self.text = path, path.read_text()
        self.prose = FENCE.sub("", self.text)

    def blocks(self, *languages: str) -> list[str]:
        return [textwrap.dedent(body) for language, body in FENCE.findall(self.text) if language in languages]

    def statements(self) -> list[str]:
        """The statements of the `sh` blocks: loops, and lines with their continuations."""
        statement = re.compile(r"^for .*?^done$|^[^#\s].*?(?<![\\|])$", re.MULTILINE | re.DOTALL)
        return [found for block in self.blocks("sh") for found in statement.findall(block)]

    def headings(self) -> list[str]:
        return re.findall(r"(?m)^#+ (.*)", self.prose.replace("`", ""))

    def anchors(self) -> set[str]:
        """As GitHub derives them from headings."""
        slugs = Counter(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in self.headings())
        return {f"{slug}-{index}" if index else slug for slug, count in slugs.items() for index in range(count)}

    def relative_links(self) -> list[str]:
        return re.findall(r"\]\((?!\w+:)([^)\s]+)", CODE_SPAN.sub("", self.prose))
