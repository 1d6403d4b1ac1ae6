"""A job asks the node process again before it gives up a data directory, because its trial can take hours (R12a)."""

from pathlib import Path

from appliance.background import poll_until
from appliance.postgres.jobs.progress import Progress
from appliance.postgres.util.errors import PostgresError
from appliance.postgres.util.files import read_text, write_unsynced

_QUESTION_FILE = "question"
_ANSWER_FILE = "answer"
_GRANTED = "yes"
_ANSWER_LIMIT_S = 600.0
"""A running node process answers within seconds. This leaves time for its restart or upgrade."""


def await_permission(progress: Progress) -> None:
    """Run in the job. Raise PostgresError unless the node confirms that the old directory may go."""
    directory = progress.directory
    progress.phase("checking the other copies again")
    (directory / _ANSWER_FILE).unlink(missing_ok=True)
    write_unsynced(directory / _QUESTION_FILE, "")
    if not poll_until(lambda: not is_asking(directory), _ANSWER_LIMIT_S, 0.05):
        raise PostgresError("the old directory is kept, because the node process has not checked the other copies")
    found = read_text(directory / _ANSWER_FILE)
    if found != _GRANTED:
        raise PostgresError(f"the old directory is kept, because {found or 'the answer of the node process is lost'}")


def is_asking(directory: Path) -> bool:
    return (directory / _QUESTION_FILE).exists()


def answer(directory: Path, refusal: str) -> None:
    """Run in the node process. An empty `refusal` is the permission."""
    write_unsynced(directory / _ANSWER_FILE, refusal or _GRANTED)
    withdraw_question(directory)


def withdraw_question(directory: Path) -> None:
    (directory / _QUESTION_FILE).unlink(missing_ok=True)
