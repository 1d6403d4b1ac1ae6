"""Serve the status page's files, and the CORS headers that let it switch to another member (decision 0026)."""

import re
from collections.abc import Mapping
from hmac import compare_digest
from importlib.resources import files

from starlette.datastructures import Headers, QueryParams
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response
from starlette.types import Scope

from appliance.status.snapshot import NodeSnapshot

# Read at import: an upgrade replaces the files under the running process, and a disk may hang.
_FILES = {
    path: ((files(__package__) / "static" / name).read_bytes(), media_type)
    for path, name, media_type in (
        ("/ui/", "index.html", "text/html"),
        ("/ui/page.css", "page.css", "text/css"),
        ("/ui/page.js", "page.js", "text/javascript"),
        ("/ui/icon.svg", "icon.svg", "image/svg+xml"),
    )
}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none';"
    " frame-ancestors 'none'; require-trusted-types-for 'script'; connect-src 'self'"
)
_TO_THE_PAGE = (
    '<!doctype html><meta http-equiv="refresh" content="0; url=/ui/"><title>pg-appliance</title>'
    '<a href="/ui/">Open the status page</a>'
)
_ORIGIN = re.compile(r"(https?)://(?:([A-Za-z0-9.-]+)|\S+):([0-9]+)")
_ACROSS = {
    "access-control-allow-origin": "*",
    "access-control-allow-methods": "GET, POST, PUT, DELETE",
    "access-control-allow-headers": "authorization",
}


def is_browser(scope: Scope) -> bool:
    """Detect a browser. Some health check clients, such as Java's, also accept HTML."""
    headers = Headers(scope=scope)
    wants_html = scope["method"] == "GET" and "text/html" in headers.get("accept", "")
    return wants_html and headers.get("user-agent", "").startswith("Mozilla")


def to_the_page(status: int) -> Response:
    """Send a browser from `/` to the page, with the health check's status. A redirect would pass on every node."""
    return HTMLResponse(_TO_THE_PAGE, status, {"cache-control": "no-store"})


def page_file(path: str, snapshot: NodeSnapshot, *, public: bool) -> Response:
    """Serve a file without authentication; none holds cluster data. `public` allows revealing member hosts."""
    if path not in _FILES:
        return (
            PlainTextResponse("file not found; the status page is at /ui/", 404)
            if "." in path
            else RedirectResponse("/ui/", 302)
        )
    found = (_ORIGIN.fullmatch(member.api_url) for member in snapshot.state.members.values())
    # A content security policy cannot express an IPv6 address.
    members = sorted({f"{url[1]}://{url[2] if public and url[2] else '*'}:{url[3]}" for url in found if url})
    headers = {
        "content-security-policy": " ".join([_POLICY, *members]),
        "x-content-type-options": "nosniff",
        "cache-control": "no-store",
    }
    content, media_type = _FILES[path]
    return Response(content, headers=headers, media_type=media_type)


def across_origins(scope: Scope, snapshot: NodeSnapshot) -> Mapping[str, str]:
    """Return CORS headers if the request has the cluster ID, which only a client with read access can know."""
    named = QueryParams(scope["query_string"]).get("cluster_id", "")
    return _ACROSS if named and compare_digest(named.encode(), snapshot.raft.cluster_id.encode()) else {}
