"""Handle a search_path that a database's owner may have set. Its text is never SQL, and its schemas may be hostile."""

import json
import re
from collections.abc import Callable, Iterable, Sequence

from appliance.cluster.pg_syntax import quoted, unquoted

LIST_PARAMETERS = frozenset({"search_path", "temp_tablespaces", "session_preload_libraries", "local_preload_libraries"})
"""Their stored values are lists of quoted names. `SET` would take one literal with commas for a single name."""
_ITEM = re.compile(r'("(?:[^"]|"")*")|([^\s,]+)')
_STORED = """
SELECT substr(entry, 13) FROM pg_db_role_setting, unnest(setconfig) AS entry
WHERE starts_with(entry, 'search_path=') AND setrole IN (0, to_regrole(quote_ident(session_user))::oid)
  AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
ORDER BY setrole DESC, setdatabase DESC LIMIT 1
"""
_SET_TRUSTED = """
WITH trusted AS (
  SELECT oid FROM pg_roles WHERE rolsuper OR rolname = 'pg_database_owner' AND EXISTS (
    SELECT FROM pg_database JOIN pg_roles r ON r.oid = datdba WHERE datname = current_database() AND r.rolsuper)
)
SELECT set_config('search_path', concat_ws(', ', 'pg_catalog', string_agg(quote_ident(name), ', ' ORDER BY n)), false)
FROM json_array_elements_text($1::json) WITH ORDINALITY AS path (name, n) JOIN pg_namespace ON nspname = name
WHERE nspowner IN (TABLE trusted) AND NOT EXISTS (
  SELECT FROM aclexplode(nspacl) WHERE privilege_type = 'CREATE' AND grantee NOT IN (TABLE trusted))
"""


def names_of(stored: str) -> list[str]:
    """Split the stored value of a list parameter. `SET ... FROM CURRENT` stores any text that a client has sent."""
    return [unquoted(in_quotes) or plain.lower() for in_quotes, plain in _ITEM.findall(stored)]


def as_sql(names: Iterable[str]) -> str:
    return ", ".join(quoted(name) for name in names if name)


def use_trusted_path(ask: Callable[..., Sequence[Sequence[str]]]) -> None:
    """Add those schemas of the superuser's usual path in which only superusers can create objects.

    An event trigger may need them to find its tables. In any other schema, it could find an owner's function.
    """
    stored = next((row[0] for row in ask(_STORED)), "") or "public"
    ask(_SET_TRUSTED, json.dumps(names_of(stored), ensure_ascii=False))
