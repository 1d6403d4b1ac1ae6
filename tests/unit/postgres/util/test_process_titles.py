import pytest
from hypothesis import given
from hypothesis import strategies as st

from appliance.postgres.util.process_titles import CLIENT, process_kind, session_name

OWN = ("checkpointer", "archiver", "logger", "startup", "io worker", "stats collector", "background writer")


@pytest.mark.parametrize("prefix", ["postgres: ", "postgres: pg1: ", "postgres: 15/my shop: "])
@pytest.mark.parametrize("kind", OWN)
def test_the_processes_of_the_server_are_no_clients(prefix, kind):
    assert process_kind(f"{prefix}{kind}  ") == process_kind(f"{prefix}{kind} at work") == kind


@given(st.sampled_from(OWN) | st.text(min_size=1), st.text(min_size=1), st.sampled_from(["[local]", "::1(5432)"]))
def test_a_session_is_a_client_whatever_its_role_and_database_are_named(role, database, peer):
    title = f"postgres: pg1: {role} {database} {peer} SELECT   "
    assert process_kind(title) == CLIENT or role.startswith("walsender")
    assert session_name(title).isprintable()


def test_other_programs_have_no_kind():
    assert process_kind("/usr/bin/postgres -D /data") == process_kind("") == ""
