"""Runs the parts in the working directory, which `run` creates and removes. usage: main.py [PART...]"""

import importlib
import os
import signal
import sys
import traceback

import kdc
import pki
from checks import IS_REFERENCE, report
from servers import running

COMPARABLE = ["certificates", "jaas", "kerberos", "reauth", "zookeeper"]
PARTS = ["stores", *COMPARABLE, "oauth", "zookeeper_cluster", "migrate"]


def main() -> int:
    known = COMPARABLE if IS_REFERENCE else PARTS
    parts = sys.argv[1:] or known
    if not set(parts) <= set(known):
        sys.exit(f"the parts are: {', '.join(known)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    os.umask(0o077)
    os.environ["NO_PROXY"] = os.environ["no_proxy"] = "localhost,127.0.0.1"
    pki.create()
    with kdc.realm():
        for part in parts:
            report.name = part
            with running:
                try:
                    importlib.import_module(part).main()
                except (RuntimeError, OSError):
                    report.check(False, traceback.format_exc())
    return report.close()


if __name__ == "__main__":
    sys.exit(main())
