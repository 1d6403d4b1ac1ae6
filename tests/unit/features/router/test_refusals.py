"""Neither a damaged log of PgBouncer nor a bad line in local.ini stops a router."""

import pytest

from appliance.features.router.process.local_settings import parse
from appliance.features.router.process.refusals import Refusals


def test_a_log_that_cannot_be_read_raises_nothing(tmp_path):
    (tmp_path / "file").write_text("a directory with an entry has a size")
    refusals = Refusals(None, tmp_path)
    refusals.observe(0.0, tmp_path, (), is_changing_server=False)
    assert refusals.reason == ""


@pytest.mark.parametrize(
    "line",
    ["auth_type = trust", "auth_type=ANY", *(f"max_prepared_statements = {value}" for value in ("00", "0 ; off", ""))],
)
def test_a_line_that_would_fail_the_logins_or_restart_pgbouncer_is_rejected(line):
    with pytest.raises(ValueError, match="line 1"):
        parse(line)
