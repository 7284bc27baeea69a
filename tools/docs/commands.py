"""Checks the commands in `sh` blocks: all with the binary's parser, and as many as possible on a scratch broker."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from pages import Outcome, Page
from programs import PROGRAMS, SMALL_BROKER, output, run

from broker import Broker
from patience import wait_until

# A line is executed only if it consists of these programs, and not of filters alone, whose input may not exist.
FILTERS = {"grep", "jq", "tee", "wc", "head"}
EXECUTABLE = {*PROGRAMS, *FILTERS, "curl", "echo", "printf", "seq"}
# Commands that are only parsed: they do not end, take long, or use other servers or the machine's state.
NOT_EXECUTED = re.compile(r"^broker(?! .*--(check|print-config))( |$)|^bench |^brokerctl (dev|disk|migrate|profile|quorum recover|znodes (watch|import))\b|--follow"
                          r"|^brokerctl .*(-b|--bootstrap|--zookeeper|--profile|--command-config)\b")
# Commands that need more nodes, an authorizer or an earlier failure. The broker may reject them, but a usage error fails the check.
MAY_BE_REJECTED = re.compile(r"brokerctl (quorum|broker|acl|partition (move|cancel)|txn (describe|abort)|topic restore|cluster reclaim)\b")
REJECTED = (1, 4)
PLACEHOLDERS = {"PARTITION": "0", "START_OFFSET": "0"}
SCRATCH_ADDRESS = re.compile(r"(http://)?127\.0\.0\.1:(9092|9644|8081|8082)(/|$)")


def lines(page: Page) -> Iterator[list[str]]:
    """The words and operators of each logical line."""
    for block in page.blocks("sh"):
        for line in re.sub(r"\\\n|(?<=\|)\n", " ", block).splitlines():
            lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
            lexer.whitespace_split = True
            if words := [PLACEHOLDERS.get(word, word) for word in lexer]:
                yield words


def is_operator(word: str) -> bool:
    return bool(re.fullmatch(r"[();<>|&]+", word))


def simple_commands(line: list[str]) -> list[list[str]]:
    """Splits a line at its operators, and drops redirections."""
    commands: list[list[str]] = [[]]
    words = iter(line)
    for word in words:
        if word in ("<", ">", ">>"):
            next(words, None)
        elif is_operator(word):
            commands.append([])
        else:
            commands[-1].append(word)
    return [command for command in commands if command]


def own_command(command: list[str]) -> list[str]:
    """The invocation of one of our programs in a command, without wrappers and directory; empty if there is none."""
    wrappers = r"(?:(?:sudo(?: -u \S+)?|do|then|time|\w+=\S*|kubectl exec .*? --) )*"
    match = re.fullmatch(rf"{wrappers}(?:\S*/)?((?:{'|'.join(PROGRAMS)})(?: .*)?)", shlex.join(command))
    return shlex.split(match[1]) if match else []


def parsed(page: Page) -> Iterator[Outcome]:
    """`--help` comes last, so that subcommands, flags and values are validated first. It does not notice a missing argument."""
    for line in lines(page):
        for command in filter(None, map(own_command, simple_commands(line))):
            words = [word.replace("$PWD", str(Path.cwd())) for word in command]
            if words[0] == "broker":
                if "--config" in words:
                    Path("empty.toml").touch()
                    words[words.index("--config") + 1] = "empty.toml"
                result = run(*(word for word in words if word not in ("--check", "--print-config")), "--print-config")
            else:
                result = run(*words, "--help")
            yield Outcome.of(shlex.join(command), result)


def is_executable(line: list[str]) -> bool:
    """Whether the line is a plain pipeline that stays within the scratch directory and the scratch broker."""
    for previous, word in zip(["", *line], line, strict=False):
        is_znode = line[:2] == ["brokerctl", "znodes"] and not is_operator(previous) and not previous.startswith("-") and "|" not in line
        leaves_directory = ".." in word or (re.search(r"(^|[=@])[/~]", word) and not is_znode)
        is_other_address = re.search(r"://|\w:\d+$", word) and not SCRATCH_ADDRESS.match(word)
        if leaves_directory or is_other_address or "$" in word or (is_operator(word) and word not in ("|", ">", "<")):
            return False
    commands = simple_commands(line)
    names = {command[0] for command in commands}
    return names <= EXECUTABLE and not names <= FILTERS and not any(NOT_EXECUTED.search(" ".join(command)) for command in commands)


def start_broker() -> Broker:
    """On the default ports, which the examples use."""
    broker = Broker()
    bucket = Path(broker.folder, "bucket")
    bucket.mkdir()
    broker.bootstrap = "127.0.0.1:9092"
    broker.command[1:] = [*SMALL_BROKER, "--data-dir", f"{broker.folder}/node", "--schema-registry", "--http-proxy",
                          "--set", f"remote_url=file://{bucket}", "--set", "restore_point_interval_ms=1000"]
    broker.start()
    return broker


def executed(page: Page) -> Iterator[Outcome]:
    """Runs the lines of a page in order, on a new broker."""
    script = [line for line in lines(page) if is_executable(line)]
    if not script:
        return
    broker = start_broker()
    try:
        # What the examples assume to exist.
        examples = "".join(page.blocks("sh"))
        needs_backup = re.search("log rebuild|cluster verify", examples)
        if not re.search(r'topic create orders|"name": "orders"', examples):
            output("brokerctl", "topic", "create", "orders", *(["--config", "remote.storage.enable=true"] if needs_backup else []))
        if needs_backup:
            wait_until("a restore point exists", lambda: run("brokerctl", "cluster", "verify").returncode == 0, 60, pause=0.2)
        Path(broker.folder, "server.properties").write_text("log.dirs=kafka-logs\n")
        Path(broker.folder, "broker.log").touch()
        for line in script:
            # Every word is quoted, so the shell expands nothing.
            text = " ".join(word if is_operator(word) else shlex.quote(word) for word in line)
            result = run("bash", "-o", "pipefail", "-c", f'curl() {{ command curl -fsS "$@"; }}; {text}', cwd=broker.folder)
            yield Outcome(text) if MAY_BE_REJECTED.match(text) and result.returncode in REJECTED else Outcome.of(text, result)
    finally:
        broker.kill()
