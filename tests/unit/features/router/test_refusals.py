"""A damaged log of PgBouncer stops no router."""

from appliance.features.router.process.refusals import Refusals


def test_a_log_that_cannot_be_read_raises_nothing(tmp_path):
    (tmp_path / "file").write_text("a directory with an entry has a size")
    refusals = Refusals(None, tmp_path)
    refusals.observe(0.0, tmp_path, (), is_changing_server=False)
    assert refusals.reason == ""
