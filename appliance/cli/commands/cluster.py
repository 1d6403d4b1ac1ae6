"""Top-level commands that inspect or change the cluster, or run this host's node."""

import os
from pathlib import Path
from typing import Annotated

import typer

from appliance.cli import restore_options as targets
from appliance.cli.options import (
    AllContexts,
    At,
    Cluster,
    DryRun,
    For,
    Interval,
    MaxStop,
    Output,
    Reason,
    RunOptions,
    Timeout,
    Wait,
    WaitForMember,
    Yes,
    max_stop_field,
    moment,
    named,
    one_of,
    run_options,
    seconds,
    timeout_of,
)
from appliance.cli.term.exits import Code, CommandError
from appliance.cli.term.output import Format

_Candidate = Annotated[
    list[str] | None,
    typer.Argument(metavar="MEMBER", help="Promote this member, like --to. The cluster's name can precede it."),
]


def node(
    check: Annotated[
        bool,
        typer.Option("--check", help="Validate node.yml, its certificates and its PostgreSQL parameters, then exit."),
    ] = False,
    sample: Annotated[bool, typer.Option("--sample", help="Print a commented sample node.yml, then exit.")] = False,
) -> int:
    """Run the node process on this host.

    The node reads the file given with --config, by default /etc/appliance/node.yml. The systemd unit runs this command.
    """
    from appliance.cli.handlers.node import run

    return run(Path(os.environ.get("APPLIANCE_CONFIG", "")), check=check, sample=sample)


def bootstrap(
    from_backup: Annotated[
        str | None,
        typer.Option(metavar="STANZA", help="Restore this stanza of the repository instead of running initdb."),
    ] = None,
    standby_of: Annotated[
        str | None, typer.Option(metavar="SITE", help="Copy this linked site, and follow it as a standby cluster.")
    ] = None,
    to: targets.To = "",
    to_lsn: targets.ToLsn = "",
    to_name: targets.ToName = "",
    latest: targets.Latest = False,
    timeline: targets.Timeline = None,
    backup: targets.BackupLabel = "",
    allow_damage: targets.AllowDamage = False,
    with_config: Annotated[
        bool | None,
        typer.Option(
            "--with-config/--without-config",
            help="Restore the backup's cluster configuration, with bootstrap.config on top. Default: restore it.",
            show_default=False,
        ),
    ] = None,
    keep_passwords: Annotated[
        bool,
        typer.Option(
            "--keep-passwords", help="Keep the applications' passwords of the backup. `dsn` cannot print them."
        ),
    ] = False,
    repo_target_time: Annotated[
        str,
        typer.Option(metavar="TIME", help="Read a versioned bucket as it was at this time, before it was damaged."),
    ] = "",
    wait: Wait = True,
    timeout: Annotated[
        str | None,
        typer.Option(
            metavar="DURATION",
            help="Stop waiting after this time. Default: after 120s without progress, or 24h for a copy or a restore.",
        ),
    ] = None,
    output: Output = Format.TABLE,
    dry_run: DryRun = False,
    yes: Yes = False,  # noqa: ARG001  # accepted for consistency; bootstrap cannot lose data, so it never asks
) -> int:
    """Initialize a new cluster and start its first primary.

    Run this once, after all nodes have started. The node that receives the command runs initdb and becomes the primary.
    The standbys then take a base backup automatically. This command never asks for confirmation.

    With --from-backup and a target, the node restores another cluster's backup. That stanza is only read.
    """
    from appliance.cli.handlers.operation import bootstrap

    body: dict[str, object] = {} if standby_of is None else {"standby_of": named("--standby-of", standby_of)}
    if from_backup is not None and standby_of is not None:
        raise CommandError(Code.USAGE, "pass either --from-backup or --standby-of")
    if from_backup is not None:
        target = targets.target_of(to, to_lsn, to_name, timeline, backup, latest=latest)
        body["from_backup"] = {
            "stanza": from_backup,
            "target": target,
            "with_config": with_config is not False,
            **targets.accepted(
                allow_damage=allow_damage,
                keep_passwords=keep_passwords,
                repo_target_time=targets.repository_time(repo_target_time),
            ),
        }
    elif any((to, to_lsn, to_name, latest, timeline, backup, allow_damage, with_config is not None)):
        raise CommandError(Code.USAGE, "a restore target needs --from-backup STANZA")
    elif keep_passwords or repo_target_time:
        raise CommandError(Code.USAGE, "--keep-passwords and --repo-target-time need --from-backup STANZA")
    return bootstrap(timeout_of(timeout, "24h" if body else "120s"), wait, output, dry_run, body)


def join(
    token: Annotated[
        str,
        typer.Option(
            metavar="TOKEN",
            help="Use this join token, as printed by `appliance members add`. Pass - to read it from standard input.",
        ),
    ],
    address: Annotated[
        str,
        typer.Option(
            metavar="HOST:PORT",
            help="Advertise this Raft address to the other members. Required unless node.yml exists.",
        ),
    ] = "",
    host: Annotated[
        list[str] | None,
        typer.Option(metavar="HOST", help="Add this host name or IP address to the certificate. Can be repeated."),
    ] = None,
    timeout: Timeout = "30s",
) -> None:
    """Join this host to a running cluster.

    First create a join token with `appliance members add`. This command registers the member, fetches its certificate
    if the cluster uses TLS, and writes node.yml (--config) unless the file exists. Start the node afterwards. If the
    command is interrupted, run it again.
    """
    from appliance.cli.handlers.join import Here, join

    join(
        token,
        Here(Path(os.environ.get("APPLIANCE_CONFIG", "")), address, tuple(host or ())),
        seconds("--timeout", timeout),
    )


def status(
    command: typer.Context,
    watch: Annotated[bool, typer.Option("--watch", "-w", help="Refresh the output until interrupted.")] = False,
    interval: Interval = "1s",
    exit_code: Annotated[
        bool,
        typer.Option(
            "--exit-code", help="Return exit code 10 if the cluster is degraded, or exit code 11 if it is critical."
        ),
    ] = False,
    all_contexts: AllContexts = False,
    output: Output = Format.TABLE,
) -> int:
    """Show cluster health, members and replication lag.

    Each problem is listed with a suggested fix. Without a quorum, the command prints the last known state and returns
    exit code 3.
    """
    from appliance.cli.handlers import status

    interval_s = seconds("--interval", interval, at_least_s=0.1)
    if all_contexts:
        from appliance.features.fleet import cli as fleet

        return fleet.watch(command, output, interval_s) if watch else fleet.status(command, output, exit_code=exit_code)
    return status.watch(output, interval_s) if watch else status.status(output, exit_code=exit_code)


def top(command: typer.Context, interval: Interval = "1s", all_contexts: AllContexts = False) -> int:
    """Monitor the cluster in a live, full-screen view.

    Keys: s (switchover), e (explain), c (connection strings), q (quit). With --all-contexts: arrows (scroll), q (quit).
    """
    from appliance.cli.top.screens import top

    interval_s = seconds("--interval", interval, at_least_s=0.1)
    if all_contexts:
        from appliance.features.fleet import cli as fleet

        return fleet.top(command, interval_s)
    return top(interval_s)


@run_options("60s", wait=Wait)
def switchover(
    options: RunOptions,
    names: _Candidate = None,
    source: Annotated[
        str | None,
        typer.Option("--from", metavar="MEMBER", help="Fail with exit code 7 unless MEMBER is the current primary."),
    ] = None,
    to: Annotated[
        str | None, typer.Option(metavar="MEMBER", help="Promote this member. Default: the best candidate.")
    ] = None,
    zone: Annotated[
        str | None, typer.Option("--zone", metavar="ZONE", help="Promote the best candidate in this zone.")
    ] = None,
    allow_slot_loss: Annotated[
        bool, typer.Option("--allow-slot-loss", help="Switch over even if logical slots are not ready on the target.")
    ] = False,
    allow_unfit: Annotated[
        bool, typer.Option("--allow-unfit", help="Promote the member in --to despite a fault, such as its sort order.")
    ] = False,
    no_hold: Annotated[
        bool,
        typer.Option("--no-hold", help="Switch a Citus worker over without holding statements at the coordinator."),
    ] = False,
    at: At = "",
    reason: Reason = "",
    max_stop: MaxStop = None,
) -> int:
    """Move the primary role to a standby without data loss.

    Use this while the primary is running. Writes are interrupted briefly, and the old primary becomes a standby.
    """
    from appliance.cli.handlers.operation import ChangeRequest, carry_out
    from appliance.cli.handlers.restart import candidate

    if zone == "":
        raise CommandError(Code.USAGE, "--zone needs a zone name; see `appliance zones`")
    to = candidate(names or (), to)
    body = {"to": named("--to", to), "from": named("--from", source), "reason": reason, "at": moment("--at", at)}
    newer = targets.accepted(allow_slot_loss=allow_slot_loss, zone=zone, no_hold=no_hold, allow_unfit=allow_unfit)
    newer = {**newer, **max_stop_field(max_stop)}
    target = to or (f"the best candidate in zone {zone}" if zone else "the best candidate")
    when = f"At {body['at']}, stop" if body["at"] else "Stop"
    question = f"{when} writes and make {target} the primary?"
    return carry_out(ChangeRequest("switchover", "/api/v1/switchovers", body | newer, question), options)


@run_options("10min", wait=Wait)
def restart(
    options: RunOptions,
    members: Annotated[list[str] | None, typer.Argument(metavar="MEMBER", help="Restart these members.")] = None,
    more_members: Annotated[
        list[str] | None, typer.Option("--member", metavar="MEMBER", help="Restart this member. Can be repeated.")
    ] = None,
    all_members: Annotated[bool, typer.Option("--all", help="Restart all members that run PostgreSQL.")] = False,
    any_one: Annotated[
        bool, typer.Option("--any", help="Restart only one of the selected members, chosen at random.")
    ] = False,
    pending: Annotated[
        bool, typer.Option("--pending", help="Restart only members with a parameter change that is pending a restart.")
    ] = False,
    role: Annotated[
        str, typer.Option(metavar="ROLE", help="Restart only members with this role: primary or standby.")
    ] = "",
    below_version: Annotated[
        str,
        typer.Option(
            "--below-version",
            metavar="X.Y",
            help="Restart only those selected members that run a PostgreSQL version older than this.",
        ),
    ] = "",
    rolling: Annotated[
        bool,
        typer.Option("--rolling", help="Switch over before restarting the primary, instead of restarting it in place."),
    ] = False,
    at: At = "",
    reason: Reason = "",
    max_stop: MaxStop = None,
) -> int:
    """Restart PostgreSQL on members, one at a time.

    Name the members, or select them with --all, --pending or --role. Standbys restart first, and each member must be
    back before the next one stops.

    If you lowered a parameter that must be at least as high on standbys as on the primary, such as max_connections, the
    primary restarts first and in place, even with --rolling.
    """
    from appliance.cli.handlers.restart import Selection, restart, without_cluster

    names = [*without_cluster([named("MEMBER", name) for name in members or ()])]
    names += [named("--member", name) for name in more_members or ()]
    chosen = Selection(names, all_members or bool(members and not names), role, pending, below_version, any_one)
    return restart(chosen, rolling, reason, moment("--at", at), options, **max_stop_field(max_stop))


@run_options("24h", wait=Wait)
def reinit(
    options: RunOptions,
    members: Annotated[list[str], typer.Argument(metavar="MEMBER", help="Reinitialize this standby.")],
    source: Annotated[
        str | None,
        typer.Option(
            "--from",
            metavar="MEMBER",
            help="Take the base backup from this member, or from the repository with `backup`. Default: a standby "
            "tagged clonefrom, otherwise the primary; a member of the same zone is preferred.",
        ),
    ] = None,
    from_leader: Annotated[
        bool, typer.Option("--from-leader", help="Take the base backup from the primary or standby leader.")
    ] = False,
    delta: Annotated[
        bool, typer.Option("--delta", help="With --from backup: reuse the old files. The old directory is not kept.")
    ] = False,
    in_place: Annotated[
        bool,
        typer.Option("--in-place", help="Give up the old directory first, even if it has the only copy of some data."),
    ] = False,
    reason: Reason = "",
) -> int:
    """Reinitialize a standby from a new base backup.

    The old data directory is kept until the standby is streaming again. If both do not fit, it is overwritten,
    provided that two other sound copies exist.
    """
    from appliance.cli.client.api import connect, leader_of
    from appliance.cli.handlers.restart import reinit, without_cluster

    names = without_cluster([named("MEMBER", name) for name in members])
    if len(names) != 1:
        raise CommandError(Code.USAGE, "reinit takes exactly one member name")
    if from_leader and source is not None:
        raise CommandError(Code.USAGE, "--from-leader cannot be combined with --from")
    if from_leader:
        source = leader_of(connect().cluster())  # without one, the Raft leader refuses the request
    return reinit(names[0], named("--from", source), reason, options, delta=delta, in_place=in_place)


@run_options("60s", wait=Wait)
def failover(
    options: RunOptions,
    names: _Candidate = None,
    to: Annotated[str | None, typer.Option(metavar="MEMBER", help="Promote this member.")] = None,
    allow_data_loss: Annotated[
        bool,
        typer.Option("--allow-data-loss", help="Promote the member even if it lacks acknowledged commits."),
    ] = False,
    cluster: Annotated[
        str,
        typer.Option(
            metavar="NAME", help="Confirm data loss with the cluster name. Required with --allow-data-loss --yes."
        ),
    ] = "",
    stopped: Annotated[
        str,
        typer.Option(
            "--stopped",
            metavar="MEMBER",
            help="Confirm that the host of MEMBER, the old primary, is powered off. Required with "
            "--allow-data-loss --yes if it could still accept writes.",
        ),
    ] = "",
    skip_archive: Annotated[
        bool,
        typer.Option(
            "--skip-archive",
            help="With --allow-data-loss, give up the archived WAL that the member lacks instead of replaying it first."
            " This also ends a replay that is running.",
        ),
    ] = False,
    reason: Reason = "",
) -> int:
    """Promote a standby when the primary is lost.

    The failover is refused if it could lose an acknowledged commit or, in asynchronous mode, more WAL than
    maximum_lag_on_failover.

    With --allow-data-loss, the command shows the last known WAL position of the primary and how many bytes each
    candidate is behind. You confirm by typing the cluster name. The failover is aborted if the known loss turns out to
    be larger than shown. Commits after the last known position are not counted and can also be lost. The loss is
    recorded in `appliance history`.

    In a paused cluster or with failsafe_mode, the old primary may still accept writes. Power off its host, then confirm
    by typing its name or with --stopped. If it is still running, the result is split brain.
    """
    from appliance.cli.handlers.failover import Stated, failover, failover_with_loss
    from appliance.cli.handlers.restart import candidate

    to = candidate(names or (), to)
    if to is None:
        raise CommandError(Code.USAGE, "missing option '--to'; name the member to promote, see `appliance explain`")
    if allow_data_loss:
        return failover_with_loss(
            named("--to", to), reason, Stated(cluster, stopped), options, skip_archive=skip_archive
        )
    if skip_archive:
        raise CommandError(Code.USAGE, "--skip-archive requires --allow-data-loss")
    if cluster or stopped:
        raise CommandError(Code.USAGE, f"{'--cluster' if cluster else '--stopped'} requires --allow-data-loss")
    return failover(named("--to", to), reason, options)


@run_options()
def pause(options: RunOptions, _cluster: Cluster = "", for_: For = "", reason: Reason = "") -> None:
    """Disable automatic failover and restarts.

    PostgreSQL keeps running, even without its node process, and operations that you request are still carried out. A
    primary that fails during the pause is not replaced automatically.
    """
    from appliance.cli.handlers.maintenance import pause

    pause(for_, reason, options)


@run_options()
def resume(options: RunOptions, _cluster: Cluster = "") -> None:
    """Re-enable automatic failover and restarts after a pause."""
    from appliance.cli.handlers.maintenance import resume

    resume(options)


@run_options("60s", wait=WaitForMember)
def maintenance(
    options: RunOptions,
    what: Annotated[str, typer.Argument(metavar="on|off", help="Start (on) or end (off) maintenance.")],
    member: Annotated[str, typer.Argument(metavar="MEMBER", help="Apply the change to this member.")],
    for_: For = "",
    reason: Reason = "",
) -> None:
    """Take a member out of service, or put it back.

    Use this before working on the member's host. If the member is the primary, a switchover happens first. During
    maintenance, the member is not a synchronous standby, its /replica endpoint returns HTTP 503, and its problems do
    not affect cluster health.
    """
    from appliance.cli.handlers.maintenance import begin_maintenance, end_maintenance

    if what not in {"on", "off"}:
        raise CommandError(Code.USAGE, f"{what!r} is neither on nor off")
    if what == "off":
        end_maintenance(named("MEMBER", member), options)
    else:
        begin_maintenance(named("MEMBER", member), for_, reason, options)


def explain(
    member: Annotated[
        str, typer.Argument(metavar="MEMBER", help="Explain only this member. Default: all members.")
    ] = "",
    output: Output = Format.TABLE,
) -> int:
    """Explain failover decisions and standby eligibility.

    Shows why the current primary was elected, which standbys can be promoted and why the others cannot, and why a
    failover did or did not happen. Without a quorum, the command prints the last known state and returns exit code 3.
    """
    from appliance.cli.handlers.explain import explain

    return explain(member, output)


def history(
    _cluster: Cluster = "",
    limit: Annotated[int, typer.Option(metavar="N", min=1, help="Show at most this many entries.")] = 20,
    output: Output = Format.TABLE,
) -> None:
    """Show past failovers and switchovers.

    Lists each change of primary with its time, timeline, reason and any accepted data loss, newest first.
    """
    from appliance.cli.handlers import history as handler

    handler.history(output, limit)


def doctor(
    command: typer.Context,
    everything: Annotated[bool, typer.Option("--all", help="Also list one cluster's passed checks.")] = False,
    all_contexts: AllContexts = False,
    output: Output = Format.TABLE,
) -> int:
    """Check the cluster and its hosts, and suggest fixes.

    Reports current problems, and latent faults that would matter during a failure. Returns exit code 10 if the cluster
    is degraded, or exit code 11 if it is critical.
    """
    from appliance.cli.handlers.doctor import doctor

    if all_contexts:
        from appliance.features.fleet import cli as fleet

        return fleet.doctor(command, output)
    return doctor(output, everything=everything)


def events(
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Print new events until interrupted.")] = False,
    limit: Annotated[int, typer.Option(metavar="N", min=1, help="Show at most this many past events.")] = 30,
    output: Output = Format.TABLE,
) -> None:
    """Show the cluster's event history.

    Each event includes the requester and the reason, if known.
    """
    from appliance.cli.handlers.events import events

    events(follow, limit, output)


def dsn(  # noqa: C901
    _cluster: Cluster = "",
    role: Annotated[
        str | None,
        typer.Option(
            metavar="ROLE",
            help="Connect to the primary (rw, the default), preferably to a standby (ro), or to any member (any). With "
            "primary or standby, name only one member that has this role now. With session, use the router's "
            "port for sessions with state.",
        ),
    ] = None,
    member: Annotated[str | None, typer.Option(metavar="MEMBER", help="Name only this member.")] = None,
    form: Annotated[
        str | None,
        typer.Option(
            "--format",
            "-f",
            metavar="FORMAT",
            help="Use this syntax: uri, kv, env, service, jdbc, npgsql, sqlalchemy or django. Default: uri, or only "
            "`host=HOST port=PORT` for one member.",
        ),
    ] = None,
    via: Annotated[
        str,
        typer.Option(
            metavar="ROUTE",
            help="Connect directly (members), or through a router (router), the virtual IP (vip) or the members' "
            "PgBouncers (pgbouncer).",
        ),
    ] = "members",
    router: Annotated[
        str | None,
        typer.Option(
            metavar="HOST:PORT",
            help="With --via router, use the router with this --listen. Default: 127.0.0.1:6543, or the demo's.",
        ),
    ] = None,
    bulk: Annotated[
        bool, typer.Option("--bulk", help="Omit tcp_user_timeout, which ends a COPY that waits for a lock.")
    ] = False,
    ca: Annotated[
        str,
        typer.Option(
            metavar="FILE",
            help="Use this path to the cluster's ca.crt on the client. Default: tls.ca in node.yml. With --via router, "
            "name the CA of the router's own certificate.",
        ),
    ] = "",
    user: Annotated[
        str | None,
        typer.Option("--user", "-U", metavar="ROLE", help="Log in as this declared role, with its generated password."),
    ] = None,
    dbname: Annotated[
        str | None,
        typer.Option(
            "--dbname",
            "--database",
            "-d",
            metavar="NAME",
            help="Connect to this database. Default: the one that --user owns, or the application's.",
        ),
    ] = None,
    all_sites: Annotated[
        bool, typer.Option("--all-sites", help="List the members of both linked sites, to follow a site switchover.")
    ] = False,
    write_ca: Annotated[
        str | None,
        typer.Option(
            metavar="FILE", help="With --all-sites, write the CAs of both sites to this file, the default for --ca."
        ),
    ] = None,
    output: Output = Format.TABLE,
) -> None:
    """Print a connection string for applications.

    By default, the string lists every member that runs PostgreSQL, so that clients find the primary after a failover.
    On a member's host, it includes the application's user and password.

    With --all-sites, the client needs the CAs of both sites in one file. Create it with --write-ca, or name an existing
    one with --ca. Write it again when either site replaces its CA.
    """
    from appliance.cli.handlers import dsn

    for option, value in (("--user", user), ("--dbname", dbname)):
        if value is not None and not (value.strip() and value.isprintable()):
            raise CommandError(Code.USAGE, f"{option}: {value!r} is not a name")
    login = dsn.Login(user or "", dbname or "", bulk)
    way = one_of("--via", dsn.Via, via)
    syntax = None if form is None else one_of("--format", dsn.Form, form)
    if write_ca is not None and not write_ca.strip():
        raise CommandError(Code.USAGE, f"--write-ca: {write_ca!r} is blank; name a file")
    if way is dsn.Via.ROUTER and not (all_sites or write_ca or member is not None):
        dsn.router("rw" if role is None else role, syntax or dsn.Form.URI, output, router, login, ca)
        return
    if way is dsn.Via.ROUTER or router is not None or role == "session":
        message = "--router and --role session need --via router, which excludes --all-sites and --member"
        raise CommandError(Code.USAGE, message)
    if write_ca and not all_sites:
        raise CommandError(Code.USAGE, "--write-ca needs --all-sites; for one site, copy its tls.ca")
    if member is not None or role in {"primary", "leader", "master", "standby", "replica", "standby-leader"}:
        if all_sites:
            raise CommandError(Code.USAGE, "--all-sites cannot be combined with a single member; use --role rw or ro")
        if way is not dsn.Via.MEMBERS:
            raise CommandError(Code.USAGE, f"--via {way} cannot be combined with a single member")
        dsn.one_member(named("--member", member), role, syntax, output, ca, login)
        return
    wanted = dsn.role_option("rw" if role is None else role)
    if not all_sites:
        dsn.dsn(wanted, syntax or dsn.Form.URI, output, ca, way, login)
        return
    if way is not dsn.Via.MEMBERS:
        raise CommandError(Code.USAGE, f"--via {way} leads to the members of one site only; omit it with --all-sites")
    dsn.all_sites(wanted, syntax or dsn.Form.URI, output, ca, write_ca or "", login)


def version(
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="MEMBER", help="Also print the versions on these members. The cluster name selects all."
        ),
    ] = None,
    output: Output = Format.TABLE,
) -> None:
    """Print the version of this program, or of the members."""
    from appliance.cli.handlers import history as handler

    if names:
        handler.member_versions(names, output)
    else:
        handler.version(output)
