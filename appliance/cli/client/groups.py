"""`--group N`: find the cluster of a Citus group, starting from the cluster that the other options select."""

import os
import re
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile

from appliance.cli.client import contexts
from appliance.cli.client.api import Client, Document
from appliance.cli.client.target import GROUP, Endpoint, Target, context_target, demo_target, named_target
from appliance.cli.term.exits import Code, CommandError
from appliance.config.instances import SERVER_CA
from appliance.frozen import replace

_WITHOUT_GROUP = {
    "works on this host's files; run it on a host of that group, without --group": (
        "init", "node", "join", "arbiter", "adopt", "raft show", "raft recover",
        "certs init", "certs issue", "certs rotate-ca",
    ),
    "applies to the whole demo; omit --group": ("demo up", "demo status", "demo load", "demo down"),
    "connects to no cluster; omit --group": ("contexts", "completion"),
}  # fmt: skip
"""The commands that do not choose their object with `find_target`, and so would ignore the option."""


class Selection:
    """A group that is looked up once, when the command first needs it."""

    def __init__(self, number: int, cleanup: ExitStack) -> None:
        self.number = number
        self.remote_name = ""
        """The group's cluster name, once it is known to need credentials of its own."""
        self.found: Target | None = None
        self._cleanup = cleanup

    def target(self) -> Target:
        self.found = self.found or self._find()
        return self.found

    def _find(self) -> Target:
        token = os.environ.get("APPLIANCE_TOKEN", "")
        start = named_target("")
        if start.demo is not None:
            return demo_target(start.demo, self.number)
        try:
            view, needed_token = _read(start.endpoints, token)
        except CommandError as error:
            raise self._error(error.code, f"cannot look up the group: {error}", error.lines) from None
        if not (citus := view.get("citus")):
            raise self._error(Code.USAGE, f"{view['name']} is not a Citus group; omit the option")
        groups = {group["group"]: group for group in citus["groups"]}
        if self.number not in groups:
            known = ", ".join(f"{number} ({group['name']})" for number, group in groups.items())
            raise self._error(Code.USAGE, f"{view['name']} knows no such group; choose one of {known}")
        group = groups[self.number]
        if self.number == citus["group"]:
            own = named_target(token)
            return own if len(own.endpoints) == 1 else self._verified(own, group, citus)
        self.remote_name = group["name"]
        # A token that the first cluster has accepted belongs to that cluster.
        remote = self._remote(group, citus, "" if needed_token else token, start.endpoints[0].ca)
        return replace(self._verified(remote, group, citus), other_configs=start.configs)

    def _remote(self, group: Document, citus: Document, token: str, own_ca: str) -> Target:
        name = group["name"]
        if (context := contexts.read()[1].get(name, {})).get("api"):
            return context_target(context, token)
        urls = [member["api_url"] for member in group["members"] if member["api_url"]]
        if not urls:
            raise self._error(Code.UNREACHABLE, f"no API address of {name} is known here; select it with --api")
        file = self._cleanup.enter_context(NamedTemporaryFile("w", prefix="appliance-", suffix=".crt"))  # noqa: SIM115
        file.write(citus["ca"].get(name, ""))
        with suppress(OSError, ValueError):  # it has the CA of the groups' tls.server_cert, if they use one
            file.write(Path(own_ca).read_text() if own_ca.endswith(SERVER_CA) else "")
        file.flush()
        return Target([Endpoint(url, token=token, ca=file.name) for url in urls], temporary_ca=True)

    def _verified(self, target: Target, group: Document, citus: Document) -> Target:
        """Keep only the endpoints that answer as this group, because a command may fall back to any of them."""

        def problem(endpoint: Endpoint) -> CommandError | None:
            try:
                view, _ = _read([replace(endpoint, token="")], endpoint.token)
            except CommandError as error:
                return error
            if _is_group(view, group, citus):
                return None
            fix = "correct the saved context or the member's API address"
            return CommandError(Code.REFUSED, f"{endpoint.shown} belongs to another cluster, {view['name']}; {fix}")

        with ThreadPoolExecutor() as pool:
            problems = list(pool.map(problem, target.endpoints))
        if usable := [endpoint for endpoint, found in zip(target.endpoints, problems, strict=True) if found is None]:
            return replace(target, endpoints=usable)
        code = max(found.code for found in problems if found is not None)
        raise self._error(code, f"cannot connect to {group['name']}", list(map(str, problems)))

    def _error(self, code: Code, message: str, lines: Sequence[str] = ()) -> CommandError:
        return CommandError(code, f"--group {self.number}: {message}", lines)


def _read(endpoints: Sequence[Endpoint], token: str) -> tuple[Document, bool]:
    """Read the status, and send `token` only if the node demands one. Also return whether it did."""
    try:
        return Client(endpoints).cluster(), False
    except CommandError as error:
        if not token or not (error.code is Code.NOT_ALLOWED or len(endpoints) > 1):
            raise
    return Client([replace(endpoint, token=token) for endpoint in endpoints]).cluster(), True


def _is_group(view: Document, group: Document, citus: Document) -> bool:
    """Compare the members too, or else the CAs: staging and production may use the same names and numbers."""
    theirs = view.get("citus")
    if not theirs or (view["name"], theirs["group"]) != (group["name"], group["group"]):
        return False
    if not group["members"]:
        return bool(theirs["ca"].items() & citus["ca"].items())
    return any(_places(each) & _places(group) for each in theirs["groups"] if each["group"] == group["group"])


def _places(group: Document) -> set[tuple[str, str, int | None]]:
    return {(member["name"], member["host"], member["port"]) for member in group["members"]}


@contextmanager
def selected(given: Sequence[str], command: Sequence[str]) -> Iterator[None]:
    """Direct `find_target` to a group while a command runs. `given` has the value of each --group."""
    number, words = _number(given), [word for word in command if word != "--"]
    for why, names in _WITHOUT_GROUP.items():
        for name in {" ".join(words[:1]), " ".join(words[:2])} & {*names}:
            raise CommandError(Code.USAGE, f"{name} {why}")
    with ExitStack() as cleanup:
        GROUP.selection = selection = Selection(number, cleanup)
        try:
            yield
        except CommandError as error:
            if error.code is Code.NOT_ALLOWED and (name := selection.remote_name):
                save = f"`appliance contexts add {name} URL --token-file FILE`"
                error.lines += (f"{name} has its own API tokens; pass one with --token, or save it with {save}",)
                if not contexts.read()[0]:
                    error.lines += ("that also selects the context for all commands; `contexts use none` undoes it",)
            elif selection.found is not None and "`appliance " in str(error):
                error.lines += (f"add --group {number} to further commands for this group",)
            raise
        finally:
            GROUP.selection = None


def _number(given: Sequence[str]) -> int:
    for text in given:
        if not re.fullmatch(r"[0-9]{1,10}", text):
            fix = "use 0 for the coordinator, or a number from `appliance citus status`"
            raise CommandError(Code.USAGE, f"--group: {text!r} is not a group number; {fix}")
    if len(set(map(int, given))) > 1:
        raise CommandError(Code.USAGE, "--group: a command addresses one group; give the option once")
    return int(given[0])
