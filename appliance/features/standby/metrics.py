"""The metrics of a standby cluster."""

from appliance.api.http.prometheus import Page
from appliance.features.standby.status import standby_view
from appliance.status.current import CurrentStatus


def standby_metrics(page: Page, status: CurrentStatus) -> None:
    view = standby_view(status)
    follows = status.state.standby_leader is not None
    page.gauge("appliance_standby_cluster", "1 if the cluster is a standby cluster, which has no primary.", follows)
    if view is not None:
        receives = view.receiving in {"stream", "archive"}
        page.gauge("appliance_source_receiving", "1 if the standby leader streams or restores WAL.", receives)
        page.gauge("appliance_source_lag_bytes", "WAL of the source that the standby leader lacks.", view.lag_bytes)
