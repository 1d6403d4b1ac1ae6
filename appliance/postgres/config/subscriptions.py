"""Statements for restored subscriptions. Their publishers never resend what was confirmed after the restored moment.

Each one is marked by an unused replication origin, which reaches the standbys and is in no dump.
"""
# ruff: noqa: S608

MARK = "appliance_restored_"
DISABLE = f"""
UPDATE pg_subscription SET subenabled = false
RETURNING subname, coalesce(pg_replication_origin_oid('{MARK}' || oid), pg_replication_origin_create('{MARK}' || oid))
"""
"""Unlike ALTER SUBSCRIPTION, this fires no event trigger and needs no login to each database."""
MARKED = f"""
SELECT json_build_array(roname, CASE WHEN NOT subenabled THEN quote_ident(subname) END, datname)
FROM pg_replication_origin LEFT JOIN pg_subscription s ON roname = '{MARK}' || s.oid
  LEFT JOIN pg_database d ON d.oid = subdbid
WHERE starts_with(roname, '{MARK}') ORDER BY datname, subname
"""
"""The name is NULL once the subscription was enabled or dropped."""
