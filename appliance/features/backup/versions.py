"""The versions of pgBackRest that are supported and tested: https://pgbackrest.org/release.html"""

import re

OLDEST = (2, 45)
NEEDED = {16: (2, 46), 17: (2, 53, 1), 18: (2, 55), 19: (2, 59, 2)}
"""By PostgreSQL's major version."""
REPOSITORY_TIME = (2, 54)
AZURE_IDENTITY = (2, 58)
NEWEST_TESTED = (2, 60)


def parse_version(text: str) -> tuple[int, ...]:
    """Return the numbers in the output of `pgbackrest version`, or none."""
    found = re.search(r"[0-9]{1,4}(\.[0-9]{1,4})+", text)
    return tuple(map(int, found[0].split("."))) if found else ()


def format_version(version: tuple[int, ...]) -> str:
    return ".".join(map(str, version))
