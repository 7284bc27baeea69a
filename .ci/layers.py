"""Fails if a crate depends on one in a higher layer. Reads `cargo metadata --no-deps` from standard input."""

import json
import sys
from pathlib import Path

# The top-level directories, lowest first. Tests may use any crate: those of the broker run brokerctl against it.
LAYERS = ["protocol", "storage", "coord", "broker", "tools", "bench"]


def main() -> int:
    metadata = json.load(sys.stdin)

    def layer(path: str) -> int:
        return LAYERS.index(Path(path).relative_to(metadata["workspace_root"]).parts[0])

    edges = [(package, used) for package in metadata["packages"] for used in package["dependencies"] if "path" in used and used["kind"] != "dev"]
    upward = [(package, used) for package, used in edges if layer(used["path"]) > layer(package["manifest_path"])]
    for package, used in upward:
        print(f"{package['name']} depends on {used['name']}, which is above it; the order is {', '.join(LAYERS)}")
    print(f"{len(edges) - len(upward)} passed, {len(upward)} failed")
    return bool(upward) or not edges


if __name__ == "__main__":
    sys.exit(main())
