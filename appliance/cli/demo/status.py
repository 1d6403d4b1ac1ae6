"""`demo status`: show the connection string, and each node's role and processes."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from appliance.cli.client.api import Client, Document
from appliance.cli.client.demo_layout import HOST, DemoNode, Layout, chosen
from appliance.cli.client.target import Endpoint
from appliance.cli.demo.processes import noted, postmaster
from appliance.cli.handlers import dsn_router
from appliance.cli.handlers.dsn import Role, node_certificate, read_application, write_uri
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format, Table, emit
from appliance.cluster.dsn import dsn
from appliance.config.instances import SOCKET
from appliance.frozen import replace

UNKNOWN = "unknown"


def demo_client(nodes: Sequence[DemoNode]) -> Client:
    """Create a client for one cluster's Unix sockets. This user owns them, so no token is needed."""
    return Client([Endpoint(node.api_url, socket=node.directory / SOCKET) for node in nodes])


def demo_uri(layout: Layout) -> str:
    """Build a URI that lists every node but the Citus workers, with the password if this user can read it."""
    hosts = [(HOST, node.postgres_port) for node in layout.entry_nodes]
    configs = [node.config for node in layout.entry_nodes]
    application = replace(read_application(configs), certificate=node_certificate(configs) if layout.workers else {})
    return write_uri(hosts, replace(application, ca=str(layout.bundle)) if layout.other_site else application, Role.RW)


def router_uris(layout: Layout) -> tuple[str, str]:
    """Build the URIs of the router's session port and of its pooled port for writes."""
    login = read_application([node.config for node in layout.entry_nodes])
    port = layout.router.port()
    # A stopped demo reports nothing, and its router has the default unless the user has changed it.
    listed = dsn_router.read_routers(demo_client(layout.entry_nodes)) or {"tokens": [], "routers": []}
    sslmode, _ = dsn_router.sslmode(listed, HOST, port, login.user)

    def uri(number: int) -> str:
        return dsn(
            [(HOST, number)],
            dbname=login.database,
            user=login.user,
            password=login.password,
            target_session_attrs="",
            parameters={"sslmode": sslmode} if sslmode else {},
        )

    return uri(port + 2), uri(port)


def status(directory: str, output: Format) -> int:
    """Print the demo's status. If no node answers, still print it and return exit code 3."""
    layout = Layout.load(chosen(directory))
    views = _views(layout)
    roles = _roles(views)
    members = [_member(node, roles.get(node.name, UNKNOWN)) for node in layout.all_nodes]
    supervisor = noted(layout.supervisor_file)
    document: dict[str, Any] = {
        "dsn": demo_uri(layout),
        "directory": str(layout.directory),
        "supervisor_pid": supervisor.pid if supervisor is not None else None,
        "members": members,
    }
    rows = [
        [m["name"], m["role"], m["api_url"], _pid(m["pid"]), _pid(m["postmaster_pid"]), m["data_dir"]] for m in members
    ]
    table = Table(["NODE", "ROLE", "API", "PID", "POSTMASTER", "DATA"], rows)
    notes = [f"DSN  {document['dsn']}"]
    if layout.router.port():
        process = noted(layout.router.pid_file)
        session, pooled = router_uris(layout)
        document["router"] = {
            "session_dsn": session,
            "dsn": pooled,
            "pid": process and process.pid,
            "log": str(layout.router.log),
        }
        notes += [f"router  {session}{'' if process else '  (not running)'}", f"pooled  {pooled}"]
    if layout.other_site:
        document["primary_site"] = _primary_site(views)
        rows = [[row[0], node.site, *row[1:]] for node, row in zip(layout.all_nodes, rows, strict=True)]
        table = Table(["NODE", "SITE", "ROLE", "API", "PID", "POSTMASTER", "DATA"], rows)
        notes.insert(0, f"primary site: {document['primary_site'] or UNKNOWN}")
    if layout.workers:
        rows = [[row[0], str(node.group), *row[1:]] for node, row in zip(layout.all_nodes, rows, strict=True)]
        table = Table(["NODE", "GROUP", "ROLE", "API", "PID", "POSTMASTER", "DATA"], rows)
    emit(document, table, output, text=[*table.lines(), "", *notes])
    return Code.DONE if roles else Code.UNREACHABLE


def member_roles(layout: Layout) -> Mapping[str, str]:
    """Return the roles, preferably from a node with a quorum. Return an empty mapping if no node answers."""
    return _roles(_views(layout))


def _views(layout: Layout) -> list[Document]:
    """Return the status of each cluster that answers."""
    views = []
    for nodes in layout.clusters:
        with suppress(CommandError):
            views.append(demo_client(nodes).cluster())
    return views


def _roles(views: Sequence[Document]) -> Mapping[str, str]:
    answering = {view["node"]: UNKNOWN for view in views}
    return answering | {member["name"]: member["role"] for view in views for member in view["members"]}


def _primary_site(views: Sequence[Document]) -> str | None:
    """Return the owner of the highest term, or None if no linked site answers."""
    terms = [(site["term"], str(site["owner"])) for view in views if (site := view.get("site"))]
    return max(terms)[1] if terms else None


def _member(node: DemoNode, role: str) -> dict[str, Any]:
    process, database = noted(node.pid_file), postmaster(node)
    return {
        "name": node.name,
        **({"site": node.site} if node.site else {}),
        **({} if node.group is None else {"group": node.group}),
        "api_url": node.api_url,
        "role": role,
        "data_dir": str(node.data_dir),
        "pid": process.pid if process is not None else None,
        "postmaster_pid": database.pid if database is not None else None,
        "log": str(node.log),
    }


def _pid(pid: int | None) -> str:
    return "-" if pid is None else str(pid)
