"""Give a result file to the user that has run the command through sudo, and could not read it otherwise."""

import os
from contextlib import suppress


def give_to_invoker(descriptor: int) -> None:
    if os.geteuid() == 0 and "SUDO_UID" in os.environ:
        with suppress(OSError):  # some file systems have no owners, and the file is still of use
            os.fchown(descriptor, int(os.environ["SUDO_UID"]), int(os.environ.get("SUDO_GID", "-1")))
