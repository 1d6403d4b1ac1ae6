"""Run the blocks of a tutorial in a shell. It needs no test library, so it also runs in a user's installation.

A `text` block shows what the `sh` block before it prints. After a paragraph with "Ctrl-C", it shows the result of the
client in the second terminal.
"""

import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from appliance.cli.client.demo_layout import ROOTS_DIRECTORY
from tests.harness.sweeper import REPOSITORY

PAGES = {name: REPOSITORY / f"docs/tutorial/{name}.md" for name in ("local-demo", "restore", "lock-queue")}
CLIENT = "appliance demo load\n"
LIMIT_S = 400
_BLOCK = re.compile(r"^```(sh|text)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_TARGET = r"--to-lsn \S+ --timeline \d+"
_CANDIDATE = r"(?<=^appliance switchover --to )n\d"
_EXIT_CODES = {"appliance doctor\n": (0, 10)}  # a busy host is a warning


@dataclass(frozen=True)
class Sample:
    script: str
    documented: str
    printed: str


class Terminal:
    """A shell that remembers the functions that a block defines."""

    def __init__(self, directory: Path, environment: dict[str, str]) -> None:
        self.demo = directory / "demo"
        self._functions = ""
        self._environment = environment

    @contextmanager
    def start(self, script: str) -> Iterator[subprocess.Popen[str]]:
        with subprocess.Popen(
            ["bash", "-o", "pipefail", "-ec", self._functions + script],
            cwd=self.demo.parent,
            env=self._environment,
            text=True,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, script: str) -> str:
        """Return the output as root's default demo would print it, without the password."""
        with self.start(script) as process:
            output = process.communicate(timeout=LIMIT_S)[0]
        assert process.returncode in _EXIT_CODES.get(script, (0,)), f"{script}{output}exit code {process.returncode}"
        if re.match(r"\w+\(\) {", script):
            self._functions += script
        output = output.replace(f" --dir {self.demo}", "").replace(str(self.demo), str(ROOTS_DIRECTORY))
        output = re.sub(r"(://app:)\S+?(@[^&\s]+)\S*", r"\1…\2&…", output).replace(f"{self.demo.parent}/", "")
        return "".join(f"{line.rstrip()}\n" for line in output.strip("\n").splitlines())


def _interrupt(client: subprocess.Popen[str]) -> str:
    assert client.poll() is None, client.communicate()
    client.send_signal(signal.SIGINT)
    output = client.communicate(timeout=LIMIT_S)[0]
    assert client.returncode == 0, output
    return output[output.index("rows acknowledged") :]


def run_blocks(page: Path, terminal: Terminal, stack: ExitStack) -> tuple[str, list[Sample]]:
    """Run every block after the installation, without a pause. Return the renewed page and its samples."""
    parts = _BLOCK.split(page.read_text(encoding="utf-8"))
    renewed, samples, script, printed, target = "", [], "", "", ""
    candidate = ""
    for prose, kind, written in zip(parts[:-1:3], parts[1::3], parts[2::3], strict=True):
        body = written
        if written == CLIENT:
            client = stack.enter_context(terminal.start(f"exec {CLIENT}"))
            assert any(" rows, " in line for line in client.stdout), "the client has committed nothing"
        elif kind == "text":
            if "Ctrl-C" in prose:
                script, printed = CLIENT, _interrupt(client)
            samples.append(Sample(script, written, body := printed))
        elif "pip install" not in written:
            # The pages tell the reader to copy these two values from an earlier output.
            script = re.sub(_TARGET, target, written)
            body = script = re.sub(_CANDIDATE, candidate, script)
            printed = terminal.run(script)
            if found := re.search(rf" drop +app +public\.orders .*({_TARGET})", printed):
                target = found[1]
            if found := re.search(r"(n\d) would be promoted", printed):
                candidate = found[1]
        renewed += f"{prose}```{kind}\n{body}```"
    return renewed + parts[-1], samples
