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


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("log-level-file: off", "is managed by the node"),
        ("repo2-path: /c", "is managed by the node"),
        ("repo1-s3-key: x", "is a secret"),
        (r'io-timeout: "1\ndelta=y"', "needs one line"),
        ("{io-timeout: 1, io_timeout: 2}", "is repeated"),
        ("[resume]", "is not a mapping"),
    ],
)
def test_an_unsafe_option_is_refused(text, problem):
    with pytest.raises(ValueError, match=problem):
        options(text)
