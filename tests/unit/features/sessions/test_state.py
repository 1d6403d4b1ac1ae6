"""The parser of the session module, under the address and undefined behavior sanitizers."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

import appliance.features.sessions
from appliance.node.routing.sessions import PIECES

MODULE = Path(appliance.features.sessions.__file__).with_name("module")


@pytest.mark.skipif(shutil.which("cc") is None, reason="needs a C compiler")
def test_states_survive_the_pieces_and_damage_is_rejected(tmp_path):
    # On newer kernels, older sanitizers can crash at the start of a position-independent program.
    sanitizers = ("-fsanitize=address,undefined", "-fno-sanitize-recover=all", "-no-pie")
    sources = (MODULE / "state.c", Path(__file__).with_name("state_fuzz.c"))
    subprocess.run(
        ["cc", "-O1", "-Wall", "-Werror", *sanitizers, "-I", MODULE, "-o", tmp_path / "fuzz", *sources], check=True
    )
    for seed in ("1", "2"):
        argv = [tmp_path / "fuzz", seed]
        done = subprocess.run(argv, env={"ASAN_OPTIONS": "detect_leaks=0"}, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        assert int(done.stdout) > 2000


def test_pgbouncer_tracks_every_piece():
    assert int(re.search(r"#define PIECES (\d+)", (MODULE / "state.h").read_text())[1]) + 1 == len(PIECES)
