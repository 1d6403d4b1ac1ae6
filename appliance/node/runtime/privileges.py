"""Drop root privileges before the node does anything else. Like PostgreSQL, the node never runs as root."""

import ctypes
import os
import pwd
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread

from appliance.config.instances import USER_PREFIX

RUN_USERS = ("postgres", "nobody")
_NETWORK = (12, 13)
"""CAP_NET_ADMIN and CAP_NET_RAW; these numbers and the following ones are from capabilities(7) and prctl(2)"""
_VERSION, _KEEP, _AMBIENT, _RAISE, _NICE = 0x20080522, 8, 47, 2, 1 << 23


class PrivilegeError(Exception):
    """There is no user to run as, or the capabilities cannot be set."""


def run_user() -> pwd.struct_passwd:
    """Return the user for the node and PostgreSQL: the current one, or for root `postgres`, or else `nobody`."""
    if os.geteuid() != 0:
        return pwd.getpwuid(os.geteuid())
    for name in RUN_USERS:
        with suppress(KeyError):
            return pwd.getpwnam(name)
    raise PrivilegeError(f"started as root, but no user {' or '.join(RUN_USERS)} exists to run as; create one")


def user_for(directory: Path) -> pwd.struct_passwd:
    """Return the run user. For root, prefer a named instance's user that owns the directory or its nearest parent."""
    if os.geteuid() == 0:
        with suppress(KeyError):
            owner = pwd.getpwuid(next(filter(os.path.exists, (directory, *directory.parents))).stat().st_uid)
            if owner.pw_name.startswith(USER_PREFIX):
                return owner
    return run_user()


def drop(state_dir: Path | None = None) -> pwd.struct_passwd:
    """Switch permanently to the run user and its groups. A non-root user stays the same."""
    user = run_user() if state_dir is None else user_for(state_dir)
    if os.geteuid() == 0:
        os.initgroups(user.pw_name, user.pw_gid)
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
        os.environ.update(USER=user.pw_name, LOGNAME=user.pw_name)
    if not os.access(os.environ.get("HOME", ""), os.X_OK):
        os.environ["HOME"] = user.pw_dir  # libpq searches it for certificates and fails if it is inaccessible
    os.umask(0o077)
    return user


@contextmanager
def last_capabilities(state_dir: Path, with_nice: Callable[[], None], *, network: bool) -> Iterator[None]:
    """Drop privileges, and run `with_nice` in a thread that keeps CAP_SYS_NICE if this process has it.

    With `network`, programs started inside the block get CAP_NET_ADMIN and CAP_NET_RAW. After the block, other threads
    and new children have none of these. Capabilities are per thread, so no other thread may exist yet.
    """
    libc, keeps_others = ctypes.CDLL(None), os.geteuid() != 0 and not network
    header, sets = struct.pack("Ii", _VERSION, 0), (ctypes.c_uint32 * 6)()

    def have(mask: int) -> bool:
        return bool(libc.capset(header, struct.pack("3I12x", mask, mask, mask)) == 0)

    def keep_nice() -> None:
        if have(_NICE) or have(0):
            with_nice()

    libc.prctl(_KEEP, 1, 0, 0, 0)
    drop(state_dir)
    libc.capget(header, sets)
    Thread(target=keep_nice, name="priorities", daemon=True).start()
    if network and (
        not have(sum(1 << bit for bit in _NETWORK)) or any(libc.prctl(_AMBIENT, _RAISE, bit, 0, 0) for bit in _NETWORK)
    ):
        raise PrivilegeError("vip: needs CAP_NET_ADMIN and CAP_NET_RAW; add both to AmbientCapabilities in the unit")
    yield
    others = struct.pack("6I", *(mask & ~_NICE for mask in sets[:3]), *sets[3:])  # such as CAP_NET_BIND_SERVICE
    dropped = (not sets[1] & _NICE or libc.capset(header, others) == 0) if keeps_others else have(0)
    if not dropped:
        raise PrivilegeError("the node could not drop its capabilities")
