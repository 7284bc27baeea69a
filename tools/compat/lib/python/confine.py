"""Runs a command under a container engine's seccomp profile, through libseccomp.

Where the profile's default action would return an error, the process is killed, so that a missing system call cannot go unnoticed.

usage: confine.py PROFILE COMMAND...
"""

import ctypes
import json
import os
import sys
from pathlib import Path
from typing import Any

KILL_PROCESS = 0x80000000
ERRNO = 0x00050000
ALLOW = 0x7FFF0000
OPERATORS = {"SCMP_CMP_EQ": 4, "SCMP_CMP_MASKED_EQ": 7}
UNKNOWN_SYSCALL = -1


class Comparison(ctypes.Structure):
    """struct scmp_arg_cmp"""

    _fields_ = (("index", ctypes.c_uint), ("op", ctypes.c_int), ("value", ctypes.c_uint64), ("value_two", ctypes.c_uint64))


def install(profile: dict[str, Any]) -> None:
    library = ctypes.CDLL("libseccomp.so.2")
    library.seccomp_init.restype = ctypes.c_void_p
    default = ALLOW if profile["defaultAction"] == "SCMP_ACT_ALLOW" else KILL_PROCESS
    context = ctypes.c_void_p(library.seccomp_init(ctypes.c_uint32(default)))
    for rule in profile["syscalls"]:
        action = ALLOW if rule["action"] == "SCMP_ACT_ALLOW" else ERRNO | rule["errnoRet"]
        comparisons = [Comparison(arg["index"], OPERATORS[arg["op"]], arg["value"], arg.get("valueTwo", 0)) for arg in rule.get("args", [])]
        array = (Comparison * len(comparisons))(*comparisons)
        for name in rule["names"]:
            number = library.seccomp_syscall_resolve_name(name.encode())
            if number == UNKNOWN_SYSCALL or library.seccomp_rule_add_array(context, ctypes.c_uint32(action), number, len(comparisons), array) != 0:
                sys.exit(f"libseccomp rejects the rule for {name}")
    if library.seccomp_load(context) != 0:
        sys.exit("cannot load the seccomp filter")


if __name__ == "__main__":
    install(json.loads(Path(sys.argv[1]).read_text()))
    os.execvp(sys.argv[2], sys.argv[2:])
