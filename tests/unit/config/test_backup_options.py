import pytest

from appliance.config.backup import BackupSection
from appliance.input import read_yaml


def options(text):
    return BackupSection.model_validate({"repository": {"path": "/b"}, "options": read_yaml(text.encode())}).options


@pytest.mark.parametrize(("typed", "flag"), [("true True YES on Y", "y"), ("false FALSE No off n", "n")])
def test_a_boolean_becomes_the_only_spelling_that_pgbackrest_reads(typed, flag):
    assert {options(f"resume: {word}")["resume"] for word in typed.split()} == {flag}


def test_names_are_normalized_and_other_values_stay_as_typed():
    given = "{--compress_level: 1, repo-s3-role: Backup}"
    assert options(given) == {"compress-level": "1", "repo1-s3-role": "Backup"}
