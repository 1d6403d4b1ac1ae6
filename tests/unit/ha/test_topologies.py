"""The manual's table of features by topology is what the requests' checks decide."""

from tests.manual.topologies import PAGE, page


def test_the_table_is_current():
    assert PAGE.read_text() == page(), "run `python -m tests.manual.topologies`"
