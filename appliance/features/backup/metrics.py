"""Backups in `/metrics`. Every member exports the cluster's values."""

from appliance.api.http.prometheus import Page
from appliance.features.backup.soundness import sound
from appliance.features.backup.status import backup_view
from appliance.status.current import CurrentStatus


def backup_metrics(page: Page, status: CurrentStatus) -> None:
    view = backup_view(status)
    page.gauge("appliance_backup_enabled", "1 if backups are enabled.", view is not None)
    if view is None:
        return
    window, drill = view.windows[-1] if view.windows else None, view.passed_drill
    usable = sound(view.backups, view.damage)
    for name, text, value in (
        ("window_start", "Start of the newest recovery window.", window.start_s if window else None),
        ("window_end", "Last archived commit in the newest recovery window.", window.end_s if window else None),
        ("last_success", "End of the newest sound backup.", usable[-1].finished_s if usable else None),
        ("last_drill", "End of the last restore drill that passed.", drill.ended_s if drill else None),
    ):
        page.gauge(f"appliance_backup_{name}_timestamp_seconds", text, value)
    page.gauge(
        "appliance_backup_restore_seconds",
        "Restore time in the last drill that passed.",
        drill.seconds if drill else None,
    )
    for name, attempt in (("backup", view.last_backup), ("drill", view.last_drill)):
        failed = attempt is not None and not attempt.ok
        page.gauge(f"appliance_backup_last_{name}_failed", f"1 if the last {name} failed.", failed)
    page.gauge("appliance_archive_lag_bytes", "WAL that is not archived yet.", view.archive_lag_bytes)
    page.gauge("appliance_archive_gaps", "Gaps in the WAL archive since the oldest backup.", len(view.gaps))
    catalog = status.state.backups.catalog
    open_gap = catalog is not None and catalog.open_gap is not None
    page.gauge("appliance_archive_open_gap", "1 if no backup was taken after the last gap.", open_gap)
    if (second := view.second) is not None:
        text, end_s = (
            "Last commit that the second repository can restore.",
            max((w.end_s for w in second.windows), default=None),
        )
        page.gauge("appliance_backup_second_window_end_timestamp_seconds", text, end_s)
