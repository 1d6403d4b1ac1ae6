"""Users route alerts by name and severity, so those of a release stay."""

import io
import tarfile

import pytest
import yaml

from tests.compatibility.releases import PREVIOUS, NoHistoryError, source_archive
from tests.harness.sweeper import REPOSITORY

RULES = "docs/monitoring/alerts.yml"


def alerts_in(text):
    rules = (rule for group in yaml.safe_load(text)["groups"] for rule in group["rules"])
    return {(rule["alert"], rule["labels"]["severity"]) for rule in rules}


def test_every_alert_of_the_last_release_keeps_its_name_and_severity():
    try:
        archive = source_archive(PREVIOUS)
    except NoHistoryError as error:
        pytest.skip(str(error))
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        released = alerts_in(files.extractfile(RULES).read())
    assert not released - alerts_in((REPOSITORY / RULES).read_text())
