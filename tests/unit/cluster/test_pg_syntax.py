import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.cluster.config_parsers import ConfigError, duration_s, size_bytes
from appliance.cluster.pg_syntax import conf_setting, conf_settings, conf_string, quoted, unquoted

TEXTS = st.text("an1 #='\"\\\n\r\f\u2028é")


@pytest.mark.parametrize(
    ("line", "setting"),
    [
        ("Work_Mem=8MB\r", ("work_mem", "8MB")),
        ("\twork_mem 8MB# why", ("work_mem", "8MB")),
        ("work_mem'8MB'", ("work_mem", "8MB")),
        ("app.note = 'it''s #1' # 'why'", ("app.note", "it's #1")),
        (r"app.note = '\101\t\'\\'", ("app.note", "A\t'\\")),
        ("app.note = ''", ("app.note", "")),
        (" # work_mem = 8MB", None),
        ("", None),
    ],
)
def test_a_line_is_read_as_postgresql_reads_it(line, setting):
    assert conf_setting(line) == setting


@given(TEXTS, TEXTS)
def test_values_and_names_are_read_back(first, second):
    assert conf_settings(f"a = {conf_string(first)}\na = {conf_string(second)}\n") == [("a", first), ("a", second)]
    assert unquoted(quoted(first)) == first


def test_the_units_that_old_logs_are_replayed_with_stay():
    assert [duration_s("key", f"1{unit}") for unit in ("ms", "s", "min", "h", "d")] == [0.001, 1, 60, 3600, 86400]
    with pytest.raises(ConfigError, match=r"is not one of ms, s, min, h, d$"):
        duration_s("key", "1us")
    with pytest.raises(ConfigError, match=r"is not one of B, kB, MB, GB, TB$"):
        size_bytes("key", "1PB")
