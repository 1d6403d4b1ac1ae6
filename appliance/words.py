"""Numbers for people, the same on the command line and on the page."""


def size(count: object) -> str:
    """Bytes for people: `0 B`, `96 kB`, `1.4 GB`; a dash for what is not known."""
    if not isinstance(count, int | float):
        return "-"
    number = float(count)
    for unit in ("B", "kB", "MB", "GB"):
        if number < 1024:
            return f"{number:.0f} {unit}" if unit == "B" or number >= 10 else f"{number:.1f} {unit}"
        number /= 1024
    return f"{number:.1f} TB"


def span(seconds: float) -> str:
    """`1.9 s`, `40 s`, `12 min`, `87 d`: in the largest unit of which there are two."""
    for unit, length_s in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 2 * length_s:
            return f"{seconds // length_s:.0f} {unit}"
    return f"{seconds:.{int(seconds < 10)}f} s"
