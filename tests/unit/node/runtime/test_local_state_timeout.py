"""Notes on a frozen file system: writes time out, and one that finishes late does no harm (R6)."""

import os
import time
from concurrent.futures import wait
from dataclasses import replace

import pytest

from appliance.ha.model.observation import Notes
from appliance.node.runtime import local_state as module
from appliance.node.runtime.local_state import NotesFile
from tests.harness.disk import Disk
from tests.harness.places import fresh_directory
from tests.harness.sweeper import Sweeper
from tests.lab.host import wait_until

pytestmark = [pytest.mark.skipif(os.geteuid() != 0, reason="mounts a file system: needs root"), pytest.mark.slow]
OLD, PLEDGED = Notes(epoch=4, pledge=4), Notes(epoch=4, pledge=5)


@pytest.fixture(scope="module")
def disk():
    directory = fresh_directory(on_disk=True)
    sweeper = Sweeper(directory)
    yield Disk(directory / "disk", 32)
    sweeper.sweep()


@pytest.fixture
def path(disk):
    return disk.place / "notes.json"


@pytest.fixture
def notes(path):
    notes = NotesFile(path)
    notes.write(OLD)
    return notes


def test_a_write_times_out_and_later_calls_fail_at_once(disk, notes):
    with disk.frozen():
        with pytest.raises(OSError, match="not written within"):
            notes.write(PLEDGED)
        began_s = time.monotonic()
        for again in (PLEDGED, OLD, Notes(pledge=6)):
            with pytest.raises(OSError, match="an earlier write has not finished"):
                notes.write(again)
        assert time.monotonic() - began_s < module.WRITE_LIMIT_S
        assert notes.value == OLD
    wait_until(lambda: notes.value == PLEDGED, 10, "the pledge counts once it is durable")


def test_a_fence_survives_a_late_write_that_lacks_it(disk, notes, path):
    with disk.frozen():
        with pytest.raises(OSError, match="not written within"):
            notes.write(PLEDGED)
        with pytest.raises(OSError, match="an earlier write"):
            notes.end_epoch(4)
        assert notes.value.fenced_epoch == 4
    fenced = replace(PLEDGED, fenced_epoch=4)
    wait_until(lambda: notes.value == fenced, 10, "both count")
    notes.end_epoch(4)
    assert NotesFile(path).value == fenced


def test_r6_a_late_pledge_that_was_never_shown_is_not_shown_while_it_is_overwritten(disk, notes, path):
    with disk.frozen(), pytest.raises(OSError, match="not written within"):
        notes.write(PLEDGED)
    assert wait([notes._late.future], 10).done
    with disk.frozen():
        with pytest.raises(OSError, match="not written within"):
            notes.write(OLD)
        assert notes.value == OLD
    assert wait([notes._late.future], 10).done
    assert notes.value == NotesFile(path).value == OLD


def test_r13a_a_repeated_reset_keeps_the_copy_of_the_old_notes(disk, notes, path):
    with disk.frozen(), pytest.raises(OSError, match="not written within"):
        notes.begin_anew(7)
    wait_until(lambda: notes.value == Notes(recovery=7), 10, "it has finished")
    notes.begin_anew(7)
    assert NotesFile(path.with_name("notes.before-recovery-7.json")).value == OLD
