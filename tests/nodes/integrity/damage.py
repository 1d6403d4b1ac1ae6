"""Relations to damage, and the kinds of damage."""

import os
import struct
import subprocess
from contextlib import contextmanager

from appliance.postgres.datadir.checksum import checksum

PAGE = 8192
KINDS = {"flip": "invalid", "zero": "zeroed", "truncate": "missing", "remove": "missing", "stale": "stale"}
_WIDE = "(SELECT string_agg(md5(random()::text || n || i), '') FROM generate_series(1, 100) i)"


def victim_tables(name):
    """Return the statements for a table with an index and TOAST values, and one in the tablespace `space`."""
    return f"""
        CREATE TABLE {name} (n int, v float8, pad char(200), wide text)
            WITH (autovacuum_enabled = off, fillfactor = 40);
        CREATE INDEX {name}_n ON {name} (n, v) WITH (fillfactor = 20);
        INSERT INTO {name} SELECT n, 0, '', CASE WHEN n <= 20 THEN {_WIDE} END FROM generate_series(1, 400) n;
        CREATE TABLE {name}_far WITH (autovacuum_enabled = off) TABLESPACE space AS SELECT n, v, pad FROM {name}
    """


def change_all(name):
    return (
        f"""UPDATE {name} SET v = v + 1, wide = CASE WHEN n <= 20 THEN {_WIDE} END; UPDATE {name}_far SET v = v + 1"""
    )


def paths_query(name):
    toast = f"(SELECT reltoastrelid FROM pg_class WHERE relname = '{name}')"
    return (
        f"SELECT pg_relation_filepath(r) FROM unnest(ARRAY['{name}', '{name}_n', {toast}, '{name}_far']::regclass[]) r"
    )


def digest_query(*tables):
    return "SELECT " + ", ".join(f"(SELECT sum(hashtextextended(t::text, 0)) FROM {name} t)" for name in tables)


def damage(file, kind, block, old=b"", offset=5000):
    """`old` is the file's content before its last change."""
    if kind == "remove":
        file.unlink()
    elif kind == "old file":
        file.write_bytes(old)
    elif kind in {"changed", "newer"}:
        _forge(file, block, 8 * (kind == "newer"))
    elif kind == "truncate":
        os.truncate(file, block * PAGE + offset % 2 * 100)
    else:
        with file.open("r+b") as opened:
            page = bytearray(os.pread(opened.fileno(), PAGE, block * PAGE))
            page[offset] ^= 4
            new = {"flip": page, "zero": bytes(PAGE), "stale": old[block * PAGE :][:PAGE]}[kind]
            os.pwrite(opened.fileno(), new, block * PAGE)


def _forge(file, block, lsn_step):
    """Change the last byte of an item, and give the page a valid checksum."""
    with file.open("r+b") as opened:
        page = bytearray(os.pread(opened.fileno(), PAGE, block * PAGE))
        lsn, lower = struct.unpack_from("=4xI4xH", page)
        items = struct.unpack_from(f"={(lower - 24) // 4}I", page, 24)
        if ends := [(item & 0x7FFF) + (item >> 17) for item in items if item >> 17]:
            page[ends[0] - 1] ^= 1
        else:  # an empty page gets a dead item
            struct.pack_into("=H", page, 12, lower + 4)
            struct.pack_into("=I", page, lower, 3 << 15)
        struct.pack_into("=I", page, 4, lsn + lsn_step)
        struct.pack_into("=H", page, 8, checksum(bytes(page), block))
        os.pwrite(opened.fileno(), page, block * PAGE)


@contextmanager
def pgbench(binaries, dsn, rate=20):
    """Yield its process, which ends only after an error."""
    argv = [binaries.tool("pgbench"), "--no-vacuum", "--time=7200", f"--rate={rate}", dsn]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()
