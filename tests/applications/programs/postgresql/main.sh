# Usage: main.sh PROGRAM requests|reads|migrations
set -eu

sql() {
    psql -X --set ON_ERROR_STOP=1 "$DATABASE_URL" "$@"
}

# Neither the preparation nor the check of a case depends on the port under test.
direct_sql() {
    psql -XAtq --set ON_ERROR_STOP=1 "$DIRECT_URL" "$@"
}

create_function() {
    direct_sql -c "CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT sum(code) FROM items'"
}

psql_reads() {
    sql <<'SQL'
SET TIME ZONE 'Asia/Tokyo';
\d items
\set FETCH_COUNT 2
SELECT * FROM items ORDER BY id;
\copy (SELECT * FROM items ORDER BY id) TO STDOUT
SQL
}

psql_requests() {
    sql <<'SQL'
\set ON_ERROR_ROLLBACK on
BEGIN;
UPDATE items SET code = code + 100 WHERE id = 1;
COMMIT;
COPY items (name, code) FROM STDIN (FORMAT csv);
copied,30
\.
SQL
    psql_reads
}

psql_migrations() {
    sql <<'SQL'
CREATE TEMPORARY TABLE old_codes AS SELECT id, code FROM items;
ALTER TABLE items DROP code, ADD label text;
UPDATE items SET label = 'code ' || code FROM old_codes WHERE items.id = old_codes.id;
SELECT id, label FROM items ORDER BY id;
SQL
}

pgbench_requests() {
    pgbench --initialize --quiet --init-steps dtGp "$DATABASE_URL"
    for protocol in simple extended prepared; do
        report=$(pgbench --protocol $protocol --client 4 --jobs 4 --transactions 10 --random-seed 1 "$DATABASE_URL")
        echo "$report" | grep 'actually processed'
        direct_sql -c 'SELECT count(*), sum(delta), (SELECT sum(bbalance) FROM pgbench_branches) FROM pgbench_history'
    done
}

pg_dump_migrations() {
    create_function
    pg_dump --format directory --jobs 2 --file dump "$DATABASE_URL"
    pg_restore --file - dump | grep -v '^\\\(un\)\?restrict '
}

pg_restore_migrations() {
    create_function
    pg_dump --format custom --file dump "$DIRECT_URL"
    direct_sql -c 'DELETE FROM items'
    pg_restore --clean --jobs 2 --exit-on-error --dbname "$DATABASE_URL" dump
    direct_sql -c 'SELECT *, total() FROM items ORDER BY id'
}

vacuumdb_migrations() {
    vacuumdb --analyze --jobs 2 --table items --dbname "$DATABASE_URL"
    direct_sql -c "SELECT reltuples FROM pg_class WHERE relname = 'items'" | grep -x 3
    vacuumdb --analyze-in-stages --table items --dbname "$DATABASE_URL"
    direct_sql -c "SELECT attname, histogram_bounds FROM pg_stats WHERE tablename = 'items' ORDER BY 1"
}

reindexdb_migrations() {
    before=$(direct_sql -c "SELECT pg_relation_filenode('items_pkey')")
    reindexdb --concurrently --jobs 2 --table items --dbname "$DATABASE_URL"
    direct_sql -c "SELECT pg_relation_filenode('items_pkey') <> $before" | grep -x t
}

"$1_$2"
