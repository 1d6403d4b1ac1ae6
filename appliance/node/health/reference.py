"""Remember how the data is sorted, and compare this host with that.

The leader records each sort order when it first sees it, and the standbys copy its record. So a member that sorts
differently still knows that after it has become primary.
"""

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from appliance.ha.model.health import Fault
from appliance.node.health.databases import SortOrder
from appliance.postgres.util.files import write_atomically

Orders = list[tuple[str, SortOrder]]
"""Each with the name of its database."""


class Reference:
    def __init__(self, file: Path) -> None:
        self._file = file
        self.values: Mapping[str, str] = {}
        with suppress(OSError, ValueError, AttributeError):
            self.values = {key: str(value) for key, value in json.loads(file.read_text()).items()}
        self._saved: Mapping[str, str] = self.values

    def lead(self, orders: Orders, files: Mapping[str, str], *, complete: bool) -> None:
        """Take this host's values, but keep a sort order on which an index may depend."""
        indexed = {order.key for _, order in orders if order.index_count}
        kept = {key: value for key, value in self.values.items() if key in indexed or not complete}
        self.follow({**files, **{order.key: order.value for _, order in orders}, **kept})

    def follow(self, values: Mapping[str, str]) -> None:
        self.values = values
        if values != self._saved:
            with suppress(OSError):  # the next round tries again
                write_atomically(self._file, json.dumps(dict(values)))
                self._saved = values

    def faults(self, orders: Orders, files: Mapping[str, str], *, leads: bool) -> Iterator[Fault]:
        wrong: dict[tuple[str, str], Orders] = {}
        for name, order in orders:
            outdated = order.index_count and order.recorded_version not in {"", order.version}
            if outdated or self.values.get(order.key, order.value) != order.value:
                wrong.setdefault((order.key, order.value), []).append((name, order))
        for found in wrong.values():
            yield self._describe(found, leads=leads)
        for file, digest in files.items():
            if self.values.get(file, digest) != digest:
                message = f"the text search file {file} differs from the primary's, so searches would miss rows"
                hint = "copy it from the primary's tsearch_data directory"
                yield Fault("search_file.differs", f"file {file} {digest}", message, hint, critical=False)

    def _describe(self, found: Orders, *, leads: bool) -> Fault:
        database, order = min(found, key=lambda each: (not each[1].index_count, each[0]))
        expected = self.values.get(order.key, order.value)
        version, _, digest = expected.rpartition(" ")
        how = "sorts differently than on the host that wrote the data"
        if digest == order.digest:
            version = order.recorded_version if version == order.version else version
            how = f"has version {order.version} instead of {version}, and may sort differently"
        message = f"collation {order.locale} {how}"
        if count := sum(each.index_count for _, each in found):
            others = count - len(order.first_indexes)
            message += f"; writes here can corrupt {', '.join(order.first_indexes)} in database {database}"
            message += f", and {others} more indexes" if others else ""
        steps = f"run `{order.reindex}` in that database, then `{order.refresh}`"
        hint = f"stop writes, {steps}"
        if not leads:
            hint = "install the primary's locale packages; or stop writes, switch over to it with --allow-unfit"
            hint += f", {steps}" if count else ""
        return Fault("collation.differs", f"order {order.key} {order.value}", message, hint, expected != order.value)
