"""A vehicle tracker that uses PostGIS, pg_cron, pg_partman, pgaudit and pgvector."""

from pathlib import Path
from typing import ClassVar

from tests.harness.node import APPLICATION
from tests.real import packages
from tests.real.production import Production, Refusal

_EXTENSIONS = """
SET pgaudit.log = 'none';  -- PostGIS insists on it
CREATE SCHEMA partman;
CREATE EXTENSION postgis; CREATE EXTENSION vector; CREATE EXTENSION pg_cron; CREATE EXTENSION pgaudit;
CREATE EXTENSION pg_partman SCHEMA partman;
GRANT ALL ON SCHEMA partman, cron TO app;
GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA partman TO app;
INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (910001, '+proj=tmerc +lon_0=14 +datum=WGS84 +units=m');
"""
_SCHEMA = """
CREATE TABLE places (id serial PRIMARY KEY, at geometry(Point, 4326) NOT NULL,
  area geometry GENERATED ALWAYS AS (ST_Expand(at, 0.1)) STORED, surveyed geometry(Point, 910001));
CREATE INDEX places_at ON places USING gist (at);
CREATE TABLE notes (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, place int REFERENCES places, meaning vector(3));
CREATE INDEX notes_meaning ON notes USING hnsw (meaning vector_l2_ops);
CREATE TABLE inbox (id bigserial PRIMARY KEY, at geography(Point));
CREATE TABLE positions (id bigint PRIMARY KEY, at geography(Point)) PARTITION BY RANGE (id);
SELECT partman.create_parent('public.positions', 'id', '1000', p_premake => 4);
CREATE MATERIALIZED VIEW coverage AS SELECT count(*), ST_ConvexHull(ST_Collect(at)) FROM places;
SELECT cron.schedule('partitions', '0 3 29 2 *', 'CALL partman.run_maintenance_proc()');
SELECT cron.schedule('inbox', '1 seconds', 'WITH d AS (DELETE FROM inbox RETURNING *) INSERT INTO positions TABLE d');
"""
_WORK = """
REFRESH MATERIALIZED VIEW coverage;
INSERT INTO places (at) SELECT ST_Point(14 + random(), 50 + random(), 4326) FROM generate_series(1, 200);
UPDATE places SET surveyed = ST_Transform(at, 910001) WHERE surveyed IS NULL;
INSERT INTO notes (place, meaning) SELECT id, ARRAY[random(), random(), random()] FROM places LIMIT 200;
DELETE FROM notes WHERE id % 17 = 0;
INSERT INTO inbox (at) SELECT at FROM places LIMIT 200;
UPDATE partman.part_config SET maintenance_order = coalesce(maintenance_order, 0) + 1;
"""
_NEAREST = """SELECT (SELECT id FROM places ORDER BY at <-> p.at LIMIT 1) = p.id,
  (SELECT id FROM notes ORDER BY meaning <-> n.meaning LIMIT 1) = n.id FROM places p, notes n LIMIT 1"""
_ACTIVE = "SELECT cron.alter_job(jobid, active => {}) FROM cron.job WHERE jobname = 'inbox'"
_IDLE = """SELECT max(greatest(start_time, end_time)) < now() - interval '2s'
  AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE backend_type = 'pg_cron') FROM cron.job_run_details"""


class Extensions(Production):
    parameters: ClassVar = {
        "shared_preload_libraries": "pg_cron,pgaudit",
        "cron.database_name": APPLICATION,
        "cron.use_background_workers": "on",
        "pgaudit.log": "ddl,write",
    }
    victims = ("spatial_ref_sys", "notes_meaning", "places_at")
    tables: ClassVar = {
        "geometry": "public.places",
        "vector": "public.notes",
        "partitioned": "public.positions",
        "partition": "public.positions_p0",
        "configuration": "cron.job",
    }
    refused_tables: ClassVar = {"configuration": r"cron\.job.* extension.*appliance backup open"}
    omissions: ClassVar = {r"left out.*pg_cron": r".* (pg_)?cron\b"}
    rollback_refusals = (
        Refusal(
            r"template_public_positions.* REPLICA IDENTITY FULL",
            "ALTER TABLE partman.template_public_positions REPLICA IDENTITY FULL",
        ),
    )

    @staticmethod
    def programs(major: int) -> Path:
        return packages.extended_postgresql(major) / "bin"

    def install(self) -> None:
        self.sql(_EXTENSIONS)
        self.sql(_SCHEMA, APPLICATION)
        self.sql("SELECT setval('inbox_id_seq', 900)")
        self.work()
        self.sql("CALL partman.run_maintenance_proc()", APPLICATION)
        assert self.sql("TABLE positions_p5000") == []

    def work(self) -> None:
        """The job runs only meanwhile, because pg_cron records each run in a table."""
        log = self.primary().directory / "postgres.log"
        audited = log.read_bytes().count(b",WRITE,DELETE,")
        self.sql(_WORK, APPLICATION)
        assert self.sql(_NEAREST, APPLICATION) == [(True, True)]
        self.sql(_ACTIVE.format(True))
        self.wait_until(lambda: not self.sql("SELECT id FROM inbox"), 90, "pg_cron has emptied the inbox", 0.5)
        self.sql(_ACTIVE.format(False))
        self.wait_until(lambda: self.sql(_IDLE)[0][0], 90, "pg_cron is idle", 0.5)
        assert log.read_bytes().count(b",WRITE,DELETE,") > audited
