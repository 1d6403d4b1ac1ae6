"""The parsers behind an extract, and the records that a restore leaves in the WAL."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.cluster.values import Position
from appliance.features.backup.jobs.archived_wal import OWN_BEGIN, OWN_END, without_own
from appliance.features.backup.recovery.pg_restore import Entry, parse_entries
from appliance.features.backup.recovery.scope import names_in
from appliance.features.backup.windows import History

NAMES = st.text(st.characters(codec="utf-8", exclude_characters="\0\r\n"), min_size=1, max_size=12)


@given(NAMES, NAMES)
def test_a_function_body_yields_any_quoted_name(schema, name):
    quoted = ".".join('"' + each.replace('"', '""') + '"' for each in (schema, name))
    assert {(schema, name), ("", "plain")} <= names_in(f"SELECT {quoted}(PLAIN($1))")


@given(NAMES, NAMES)
def test_no_name_disturbs_the_list_of_entries(first, second):
    listing = f";  dbname: {first}\n7; 1259 16400 TABLE {first}\n9; 0 0 ACL {second}\n;\tdepends on: 7 8\n"
    assert parse_entries(listing) == [
        Entry("7", "1259 16400", f"TABLE {first}", frozenset()),
        Entry("9", "0 0", f"ACL {second}", frozenset({"7"})),
    ]


@pytest.mark.parametrize("marks", [{20: OWN_BEGIN, 40: OWN_END}, {20: OWN_BEGIN}, {40: OWN_END}])
def test_the_commits_of_a_restore_itself_do_not_date_its_history(marks):
    records = dict.fromkeys((5, 30, 60), "COMMIT") | {lsn: f"RESTORE_POINT {name}" for lsn, name in marks.items()}
    kept = without_own(sorted(records.items()), History(3, (Position(1, 10), Position(2, 50)), 1 << 24))
    assert [lsn for lsn, text in kept if text == "COMMIT"] == [5, 60]
