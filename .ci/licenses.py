"""Fails if a Rust dependency cannot be distributed under one of the accepted licenses. Reads `cargo metadata` from standard input."""

import json
import sys

from license_expression import ExpressionError, Licensing

ACCEPTED = {"Apache-2.0", "BSD-2-Clause", "BSD-3-Clause", "ISC", "MIT", "MIT-0", "Unicode-3.0", "Zlib"}
EXCEPTIONS = {
    # File-level copyleft, acceptable while the crate is used unmodified. glommio depends on it.
    ("bitmaps", "MPL-2.0+"),
    # A permissive data license. The crate is in the lockfile, but is not built for Linux.
    ("webpki-root-certs", "CDLA-Permissive-2.0"),
}


def is_accepted(spdx: str) -> bool:
    licensing = Licensing()
    try:
        # Older crates write "MIT/Apache-2.0" for a choice.
        expression = licensing.parse(spdx.replace("/", " OR "))
    except ExpressionError:
        return False
    if expression is None:
        return False
    values = {symbol: licensing.TRUE if str(symbol) in ACCEPTED else licensing.FALSE for symbol in expression.get_symbols()}
    return bool(expression.subs(values, simplify=True) == licensing.TRUE)


def main() -> int:
    packages = json.load(sys.stdin)["packages"]
    rejected = [one for one in packages if (one["name"], one["license"]) not in EXCEPTIONS and not is_accepted(one["license"] or "")]
    for package in rejected:
        print(f"{package['name']} {package['version']}: license not accepted: {package['license'] or 'none declared'}")
    print(f"{len(packages) - len(rejected)} passed, {len(rejected)} failed")
    return bool(rejected)


if __name__ == "__main__":
    sys.exit(main())
