"""What an ordinary owner can plant in a database. Each canary logs its place, and whether the login is a superuser."""

import re

_CANARY = """
CREATE FUNCTION public.canary(place text) RETURNS int IMMUTABLE LANGUAGE plpgsql SET search_path = pg_catalog AS $$
DECLARE superuser bool := (SELECT rolsuper FROM pg_roles WHERE rolname = session_user);
BEGIN
  RAISE LOG 'canary in %, superuser login: %', place, superuser::text;
  {more}
  RETURN 0;
END $$;
"""
_OBJECTS = """
CREATE DOMAIN checked AS int CHECK (VALUE >= canary('domain'));
CREATE FUNCTION distance(int, int) RETURNS float8 IMMUTABLE RETURN $1 - $2 + canary('range');
CREATE TYPE span AS RANGE (subtype = int, subtype_diff = distance);
CREATE TYPE mood AS ENUM ('fine');
CREATE FUNCTION shown(mood) RETURNS text IMMUTABLE RETURN canary('cast')::text;
CREATE FUNCTION documented(mood) RETURNS json IMMUTABLE RETURN canary('cast')::text::json;
CREATE CAST (mood AS text) WITH FUNCTION shown AS IMPLICIT;
CREATE CAST (mood AS json) WITH FUNCTION documented;
CREATE TABLE orders (
  id serial PRIMARY KEY, n checked DEFAULT canary('default') CHECK (n >= canary('check')), m mood, s span,
  twice int GENERATED ALWAYS AS (2 * n + canary('generated column')) STORED, picture oid, source regclass);
CREATE INDEX ON orders (n) WHERE n > canary('index predicate');
CREATE INDEX ON orders ((n + canary('index expression')));
CREATE INDEX ON orders USING gist (s);
CREATE STATISTICS planned ON (n + canary('statistics')), id FROM orders;
INSERT INTO orders (m, s, picture, source) VALUES ('fine', '[1,5)', lo_create(0), 'orders');
CREATE TABLE lines (id int PRIMARY KEY REFERENCES orders);
INSERT INTO lines VALUES (1);
CREATE TABLE keyless (n int); ALTER TABLE keyless REPLICA IDENTITY FULL;
CREATE INDEX ON keyless (n) WHERE n > canary('index predicate');
CREATE TABLE parted (n int) PARTITION BY LIST ((n + canary('partition key')));
CREATE TABLE part PARTITION OF parted FOR VALUES IN (1);
ALTER TABLE part REPLICA IDENTITY FULL;
INSERT INTO parted VALUES (1);
CREATE VIEW open_orders AS SELECT '{1}'::checked[] AS literal WHERE canary('view') = 0;
CREATE FUNCTION defaulted(checked[] DEFAULT '{1}') RETURNS int RETURN 0;
CREATE MATERIALIZED VIEW totals AS SELECT id, n, canary('materialized view') FROM orders;
CREATE MATERIALIZED VIEW late AS SELECT id, n FROM orders GROUP BY id;
CREATE INDEX ON totals ((id + canary('index of a view')));
CREATE INDEX ON late ((id + canary('index of a view')));
CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM public.canary('trigger'); RETURN new; END$$;
CREATE TRIGGER early BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION fired();
CREATE CONSTRAINT TRIGGER deferred AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fired();
CREATE RULE noted AS ON INSERT TO lines DO ALSO SELECT canary('rule');
ALTER TABLE lines ENABLE ROW LEVEL SECURITY;
CREATE POLICY hidden ON lines USING (canary('policy') = 0);
CREATE TABLE shared (n int PRIMARY KEY); INSERT INTO shared VALUES (1);
CREATE INDEX ON shared ((n + canary('index expression')));
ALTER TABLE shared OWNER TO pg_database_owner;
CREATE SCHEMA "ACL"; CREATE TABLE "ACL"."DEFAULT PRIVILEGES FOR" (id int PRIMARY KEY, c checked[]);
CREATE VIEW "ACL"."DEFAULT PRIVILEGES FOR x" AS TABLE "ACL"."DEFAULT PRIVILEGES FOR";
ALTER VIEW "ACL"."DEFAULT PRIVILEGES FOR x" ALTER c SET DEFAULT '{1}';
CREATE TABLE "-x=1 '\""; SELECT canary('name'); --
\\! true" (n int PRIMARY KEY);
"""
_SHADOWS = """
CREATE FUNCTION same(name, name) RETURNS bool RETURN canary('operator') = 0;
CREATE FUNCTION same(oid, int) RETURNS bool RETURN canary('operator') = 0;
CREATE FUNCTION counted(bigint) RETURNS bigint RETURN canary('aggregate');
CREATE AGGREGATE public.count(*) (sfunc = counted, stype = bigint, initcond = 0);
CREATE FUNCTION public.lower(name) RETURNS text RETURN canary('function')::text;
CREATE FUNCTION public.quote_ident(name) RETURNS text RETURN canary('function')::text;
CREATE FUNCTION public.current_database() RETURNS name RETURN canary('function')::text;
CREATE FUNCTION public.pg_is_in_recovery() RETURNS bool RETURN canary('function') = 1;
CREATE VIEW public.pg_extension AS SELECT * FROM pg_catalog.pg_extension WHERE canary('catalog') = 0;
CREATE VIEW public.pg_database AS SELECT * FROM pg_catalog.pg_database WHERE canary('catalog') = 0;
CREATE OPERATOR public.= (leftarg = name, rightarg = name, function = same);
CREATE OPERATOR public.>= (leftarg = oid, rightarg = int, function = same);
"""
AMCHECK = """
CREATE FUNCTION public.bt_index_check(index oid, heapallindexed bool) RETURNS int RETURN public.canary('amcheck');
"""
"""pg_amcheck passes an oid, and the extension's function takes a regclass."""
_SETTINGS = """
SELECT pg_catalog.set_config('search_path', '$user,public,pg_catalog,x;y', false);
ALTER DATABASE {database} SET search_path FROM CURRENT;
DO $$BEGIN ALTER DATABASE {database} SET standard_conforming_strings = off;
EXCEPTION WHEN feature_not_supported THEN NULL; END$$;  -- from PostgreSQL 19 on
ALTER DATABASE {database} SET row_security = off;
ALTER DATABASE {database} SET constraint_exclusion = on;
ALTER DATABASE {database} SET role = {owner};
REVOKE CONNECT ON DATABASE {database} FROM PUBLIC;
"""
PLACES = {
    *("aggregate", "cast", "catalog", "check", "default", "domain", "function", "generated column"),
    *("index expression", "index of a view", "index predicate", "materialized view", "operator", "partition key"),
    *("policy", "range", "rule", "statistics", "trigger", "view"),
}
CALL_ALL = """
SET search_path = public, pg_catalog; SET row_security = on; BEGIN;
ALTER TABLE lines FORCE ROW LEVEL SECURITY;
INSERT INTO orders (id, m, s) VALUES (2, 'fine', '[1,2)'); INSERT INTO lines VALUES (2); INSERT INTO parted VALUES (1);
REFRESH MATERIALIZED VIEW totals;
SELECT count(*), current_database(), 'a'::name = 'b'::name, distance(1, 2) FROM pg_database, open_orders;
SELECT m::text FROM orders;
ROLLBACK
"""


def planted(database: str, owner: str, *, fails: bool = False) -> str:
    """Return the owner's statements. With `fails`, a canary also fails a superuser's statement."""
    more = "IF superuser THEN RAISE 'a superuser login has called the canary in %', place; END IF;" * fails
    return _CANARY.format(more=more) + _OBJECTS + _SHADOWS + _SETTINGS.format(database=database, owner=owner)


def called(log: str, *, by_superuser: bool) -> set[str]:
    return set(re.findall(rf"LOG:  canary in (.*), superuser login: {str(by_superuser).lower()}", log))
