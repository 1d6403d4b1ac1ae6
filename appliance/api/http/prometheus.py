"""Write the Prometheus text format, version 0.0.4, with a set of labels common to all metrics."""

import re
from collections.abc import Mapping, Sequence
from typing import cast

from appliance.words import escaped

MEDIA_TYPE = "text/plain; version=0.0.4; charset=utf-8"

_ESCAPES = str.maketrans({"\\": r"\\", "\n": r"\n", '"': r"\""})
_NOT_IN_A_NAME = re.compile(r"^(?=[0-9])|^$|[^A-Za-z0-9_]")


class Page:
    """A page of metrics. A metric without a value is omitted, never shown as zero."""

    def __init__(self, **labels: str) -> None:
        self._common = _pairs(labels)
        self._lines: list[str] = []
        self.hidden_labels = frozenset[str]()
        """a sample with one of these labels is omitted"""

    def gauge(self, name: str, help_text: str, value: float | None) -> None:
        if value is not None:
            self._head(name, "gauge", help_text)
            self._sample(name, value)

    def gauges(self, name: str, help_text: str, label: str, values: Mapping[str, float]) -> None:
        """Add one sample for each value of a label."""
        self._head(name, "gauge", help_text)
        for key, value in values.items():
            self._sample(name, value, **{label: key})

    def counter(self, name: str, help_text: str, value: float) -> None:
        self._head(name, "counter", help_text)
        self._sample(name, value)

    def counters(self, name: str, help_text: str, label: str, values: Mapping[str, float]) -> None:
        self._head(name, "counter", help_text)
        for key, value in values.items():
            self._sample(name, value, **{label: key})

    def rows(self, name: str, kind: str, help_text: str, rows: Sequence[Mapping[str, object]]) -> None:
        """Add one sample for each row. `value` is the sample, and all other keys are labels."""
        self._head(name, kind, escaped(help_text.replace("\n", " ")).replace("\\", r"\\"))
        for row in rows:
            labels = {
                _NOT_IN_A_NAME.sub("_", key): "" if text is None else str(text)
                for key, text in row.items()
                if key != "value"
            }
            self._sample(name, cast("float", row["value"]), **labels)

    def summary(self, name: str, help_text: str, *, total: float, count: int) -> None:
        self._head(name, "summary", help_text)
        self._sample(f"{name}_sum", total)
        self._sample(f"{name}_count", count)

    def text(self) -> str:
        return "".join(self._lines)

    def _head(self, name: str, kind: str, help_text: str) -> None:
        self._lines.append(f"# HELP {name} {help_text}\n# TYPE {name} {kind}\n")

    def _sample(self, name: str, value: float, /, **labels: str) -> None:
        if not self.hidden_labels.isdisjoint(labels):
            return
        more = f",{_pairs(labels)}" if labels else ""
        self._lines.append(f"{name}{{{self._common}{more}}} {+value}\n")  # unary + turns True into 1


def _pairs(labels: Mapping[str, str]) -> str:
    values = {name: escaped(value, keep="\n").translate(_ESCAPES) for name, value in labels.items()}
    return ",".join(f'{name}="{value}"' for name, value in values.items())
