"""What a data directory contains. Jobs need this without the rest of the model, which is slow to import."""

from enum import StrEnum


class DirectoryKind(StrEnum):
    MISSING = "missing"
    EMPTY = "empty"
    CLUSTER = "cluster"
    FOREIGN = "foreign"
    """not empty, but not a PostgreSQL data directory; never modified"""
