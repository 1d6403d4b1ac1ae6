"""Give a result file to the user that has run the command through sudo, and could not read it otherwise."""

import os


def give_to_invoker(descriptor: int) -> None:
    if os.geteuid() == 0 and "SUDO_UID" in os.environ:
        os.fchown(descriptor, int(os.environ["SUDO_UID"]), int(os.environ.get("SUDO_GID", "-1")))
