"""Checks the commands in `sh` blocks with the binaries' parsers, including those that walk.py does not execute."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from pages import CODE_SPAN, Outcome, Page
from programs import PROGRAMS, run

PLACEHOLDERS = {"PARTITION": "0", "START_OFFSET": "0"}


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


def inline_commands(page: Page) -> Iterator[list[str]]:
    """The code spans that invoke `brokerctl` or `bench`, except those with placeholders."""
    spans = {span for span in CODE_SPAN.findall(page.prose) if re.fullmatch(r"(brokerctl|bench) [a-z0-9 ,.:/=-]+", span)}
    # A span may name an option without its value.
    return (re.sub(r" --[\w-]+$", "", span).split() for span in sorted(spans))


def parsed(page: Page) -> Iterator[Outcome]:
    """`--help` comes last, so that subcommands, flags and values are validated first. It does not notice a missing argument."""
    for line in [*lines(page), *inline_commands(page)]:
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
