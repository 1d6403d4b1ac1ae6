"""A clone has the tablespaces of its source in their locations, beside whatever else lies there."""

import time

import pytest

from appliance.postgres.datadir.swap import discard_replaced, new_copy


@pytest.fixture
def location(primary, root):
    """Of a tablespace with a table; only its own directory is writable, as below a /srv that is root's."""
    parent = root / "srv"
    place = parent / "fast"
    place.mkdir(parents=True)
    parent.chmod(0o500)
    primary.sql(f"CREATE TABLESPACE fast LOCATION '{place}'")
    primary.sql("CREATE TABLE public.t TABLESPACE fast AS SELECT generate_series(1, 1000) AS id")
    yield place
    parent.chmod(0o700)


def space_of(member):
    (link,) = (member.data_dir / "pg_tblspc").iterdir()
    return link.readlink()


def streams(member, source):
    member.follow(source)
    member.start(standby=True)
    member.caught_up(source)
    assert member.value("SELECT count(*) FROM public.t") == "1000"


def test_a_location_is_used_by_every_copy_in_turn_whoever_owns_what_it_lies_in(primary, member, location):
    """Also by a copy of a copy, which lies no deeper."""
    standby, second = member("pg2"), member("pg3")
    for _ in range(2):
        job = standby.clone(primary)
        assert job.ok, job
        streams(standby, primary)
        standby.stop()
    standby.start(standby=True)
    standby.promote(2)
    standby.sql("INSERT INTO public.t SELECT generate_series(1001, 1010)")
    assert "fast" in standby.value("SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'fast'")
    job = second.clone(standby)
    assert job.ok, job
    second.follow(standby)
    second.start(standby=True)
    second.caught_up(standby)
    assert second.value("SELECT count(*) FROM public.t") == "1010"
    assert space_of(standby).parent == space_of(second).parent == location
    discard_replaced(standby.data_dir)
    assert {path for path in location.iterdir() if path.name.startswith("appliance-")} == {
        space_of(standby),
        space_of(second),
    }
    assert primary.value("SELECT count(*) FROM public.t") == "1000"


@pytest.mark.parametrize("how", ["killed", "failed"])
def test_an_interrupted_clone_leaves_nothing_in_a_tablespace(primary, member, location, how, slow_clone):
    standby = member("pg2")
    job = slow_clone(standby, primary)
    while not (list(location.glob("appliance-*")) and new_copy(standby.data_dir).exists()):
        assert job.poll().running
        time.sleep(0.005)
    if how == "killed":
        job.kill()
        assert new_copy(standby.data_dir).exists()
        assert standby.clone(primary).ok
        assert list(location.glob("appliance-*")) == [space_of(standby)]
    else:
        primary.crash()
        while job.poll().running:
            time.sleep(0.01)
        assert not job.poll().ok
        assert list(location.glob("appliance-*")) == []


def test_who_has_a_tablespace_elsewhere_than_its_source_is_rewound_as_well(primary, member, location):
    standby = member("pg2")
    assert standby.clone(primary).ok
    streams(standby, primary)
    standby.promote(2)
    standby.sql("INSERT INTO public.t VALUES (-1)")
    standby.stop()
    primary.sql("INSERT INTO public.t SELECT generate_series(1001, 1010)")
    job = standby.rewind(primary, 1)
    assert job.ok, job
    standby.start(standby=True)
    standby.caught_up(primary)
    assert standby.value("SELECT count(*) FROM public.t") == "1010"
    assert space_of(standby).parent == location


def test_what_else_lies_in_a_tablespaces_location_is_not_rewound_away(primary, member, location):
    """pg_rewind removes there whatever its source does not have."""
    (location / "PG_14_202107181").mkdir()
    (location / "PG_14_202107181" / "1").write_text("another cluster's")
    standby = member("pg2")
    assert standby.clone(primary).ok
    streams(standby, primary)
    standby.promote(2)
    standby.sql("CHECKPOINT")
    primary.sql("INSERT INTO public.t VALUES (-1)")
    primary.stop()
    job = primary.rewind(standby, 2)
    assert (location / "PG_14_202107181" / "1").exists()
    assert space_of(standby).exists()
    assert not job.ok
    assert job.needs_clone
    assert "pg_rewind would remove" in job.error
