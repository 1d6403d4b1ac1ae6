"""The settings are compared with PostgreSQL's files again whenever one of their inputs changes."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from appliance.cluster.backup.values import Backups
from appliance.cluster.config import Policy
from appliance.cluster.upgrade.values import Stage
from appliance.node.instance.watches.settings import SettingsWatch
from tests.unit.cluster.backups import enabled
from tests.unit.cluster.upgrades import in_stage
from tests.unit.ha.building import primary

SWITCHED = in_stage(Stage.SWITCHED)
CHANGES = {
    "the backup stanza is named": (replace(enabled(), backups=Backups()), enabled()),
    "an upgrade opens": (SWITCHED, replace(SWITCHED, upgrade=in_stage(Stage.OPEN).upgrade)),
}


@pytest.mark.parametrize(("before", "after"), CHANGES.values(), ids=CHANGES)
def test_a_change_without_a_new_configuration_version_is_noticed(before, after):
    local = Mock(files=Mock(refuses_reload=lambda _: False, settings_differ=lambda state, *_: state is after))
    watch, answer = SettingsWatch("pg1", local), Mock(in_recovery=False)

    assert not watch.differ(before, Policy(), primary(), answer)
    assert watch.differ(after, Policy(), primary(), answer)
