"""Checks the manual's links, PromQL queries, TOML examples and commands, and the references to it in the sources."""

import argparse
import json
import re
import sys
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import commands
import walk
from pages import CODE_SPAN, FENCE, Outcome, Page
from programs import REPO, output, run, set_up

from broker import Report

# Code outside `promql` blocks is a query if it applies a function, a selector or an operator to a metric.
METRIC = r"(?:(?:broker|kafka|process)_\w+|up)\b"
QUERY = re.compile(rf'\({METRIC}|\b{METRIC}(\[|\{{\w+[=!]~?"| ([<>/*+-]|[=!<>]=) )')
LANGUAGES = {"", "java", "json", "promql", "properties", "sh", "text", "toml", "yaml"}
# A client's metric, a kind of health problem, and a crate.
NOT_METRICS = {"kafka_client_producer_record_send_total", "broker_down", "broker_engine"}
CONCURRENT_PAGES = 3
SOURCE_REFERENCE = re.compile(r'(?:"([^"\n]+)" (?:in|of) )?(?<![\w/])(docs/[\w/-]+\.md)(?:#([\w-]+))?')


def target_error(path: Path, anchor: str, heading: str = "") -> str:
    if not path.exists():
        return "no such file"
    if anchor and path.suffix == ".md" and anchor not in Page(path).anchors():
        return "no such anchor"
    return "no such heading" if heading and heading not in Page(path).headings() else ""


def links(page: Page) -> Iterator[Outcome]:
    for link in page.relative_links():
        file, _, anchor = link.partition("#")
        yield Outcome(link, target_error(page.path.parent / file if file else page.path, anchor))


def source_references() -> Iterator[tuple[Path, Outcome]]:
    for name in output("git", "-C", str(REPO), "grep", "-Il", "--untracked", r"docs/.*\.md", "--", ":!*.md").splitlines():
        # Joins continued string literals, and unescapes their quotes.
        text = re.sub(r"\\\n\s*", "", (REPO / name).read_text()).replace('\\"', '"')
        for match in SOURCE_REFERENCE.finditer(text):
            heading, file, anchor = match.groups("")
            yield REPO / name, Outcome(match[0], target_error(REPO / file, anchor, heading))


def queries(page: Page) -> Iterator[Outcome]:
    def validate(expressions: list[str]) -> Outcome:
        rules = [{"record": f"query:{index}", "expr": expression} for index, expression in enumerate(expressions)]
        Path("rules.yml").write_text(json.dumps({"groups": [{"name": "manual", "rules": rules}]}))
        return Outcome.of(expressions[0].strip(), run("promtool", "check", "rules", "rules.yml"))

    code = [span.replace("\\|", "|") for span in CODE_SPAN.findall(page.prose)] + page.blocks("")
    found = page.blocks("promql") + [text for text in code if QUERY.search(text)]
    # promtool is slow to start, so queries are checked one by one only to locate an error.
    has_error = found and validate(found).error
    return (validate([query]) if has_error else Outcome(query) for query in found)


def metric_names(page: Page) -> Iterator[Outcome]:
    """Words that look like our metrics must be metrics or settings. The changelog also names those of old releases."""
    if page.path.parent.name == "reference" or page.path.name == "changelog.md":
        return
    known = {name for file in ("metrics.md", "settings.md") for name in re.findall(r"`(\w+)`", (REPO / "docs/reference" / file).read_text())}
    first_cells = re.findall(r"(?m)^\|([^|]*)", page.text.partition("\n## Without a counterpart\n")[2])
    absent = set(re.findall(r"`(\w+)`", "".join(first_cells)))
    yield from (Outcome(name, "listed as without a counterpart, but it exists" if name in known else "") for name in sorted(absent))
    for name in sorted(set(re.findall(r"(?<![\w:/^.])(?:broker|kafka)_\w*[a-z]\b(?![.*:])", page.text)) - NOT_METRICS - absent):
        yield Outcome(name, "" if known & {name, re.sub("_(sum|count)$", "", name)} else "no such metric or setting")


def languages(page: Page) -> Iterator[Outcome]:
    """A shell example with another tag would not be executed."""
    return (Outcome(language, "" if language in LANGUAGES else "unknown language") for language, _ in FENCE.findall(page.text))


def toml_examples(page: Page) -> Iterator[Outcome]:
    for block in page.blocks("toml"):
        if re.search(r"(?m)^bootstrap_server =", block):
            continue  # brokerctl's profiles
        Path("example.toml").write_text(block)
        yield Outcome.of(block.splitlines()[0], run("broker", "--config", "example.toml", "--print-config"))


def record(report: Report, what: str, outcomes: Iterable[tuple[Path, Outcome]]) -> None:
    passed = 0
    for path, outcome in outcomes:
        if outcome.error:
            report.check(False, f"{path.relative_to(REPO)}: {outcome.subject}: {outcome.error}")
        else:
            passed += 1
    report.check(passed > 0, f"{passed} {what}")


def main() -> int:
    set_up(argparse.ArgumentParser(description=__doc__))
    pages = [Page(path) for path in [REPO / "README.md", *sorted(REPO.glob("docs/**/*.md"))]]
    report = Report("manual")
    record(report, "references in the sources", source_references())
    checks = {"links": links, "code blocks": languages, "queries": queries, "metric names": metric_names, "TOML examples": toml_examples, "commands parsed": commands.parsed}
    for what, check in checks.items():
        record(report, what, ((page.path, outcome) for page in pages for outcome in check(page)))
    with ThreadPoolExecutor(CONCURRENT_PAGES) as pool:
        walks = zip(pages, pool.map(walk.executed, pages), strict=True)
        record(report, "statements and their preparations executed", ((page.path, outcome) for page, outcomes in walks for outcome in outcomes))
    return report.close()


if __name__ == "__main__":
    sys.exit(main())
