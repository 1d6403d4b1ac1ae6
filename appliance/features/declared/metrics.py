"""The metrics of declared roles and databases."""

from appliance.api.http.prometheus import Page
from appliance.features.declared.status import declared_view
from appliance.status.current import CurrentStatus


def declared_metrics(page: Page, status: CurrentStatus) -> None:
    view = declared_view(status)
    if view is not None and view.state != "suspended":
        about = "1 if the primary has verified the declared roles and databases."
        page.rows("appliance_declared_current", "gauge", about, [{"value": view.state == "current"}])
