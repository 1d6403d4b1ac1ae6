"""Read the two verdicts of a cluster view. A node before 0.6.0 sends only the worse of them."""

from typing import Literal

from appliance.cli.client.api import Document

Subject = Literal["cluster", "application"]
_SEVERITIES = ("stale", "critical", "degraded")


def problems_of(view: Document, subject: Subject) -> list[Document]:
    """A stale view puts both subjects in doubt."""
    wanted = subject == "application"
    return [each for each in view["problems"] if bool(each.get("application")) == wanted or each["severity"] == "stale"]


def health_of(view: Document, subject: Subject) -> str:
    if sent := view.get(f"{subject}_health"):
        return str(sent)
    severities = {each["severity"] for each in problems_of(view, subject)}
    without_problems = "healthy" if subject == "cluster" else "unknown"
    return next((each for each in _SEVERITIES if each in severities), without_problems)


def application_headline(view: Document) -> str:
    """Return a text such as `application blocked; cluster healthy`; empty unless the application has a problem."""
    application = health_of(view, "application")
    if application not in {"degraded", "critical"}:
        return ""
    return str(view.get("headline") or f"application {application}; cluster {health_of(view, 'cluster')}")


def narrowed(view: Document, subject: Subject | None) -> Document:
    """Return the view with the verdict and the problems of one subject. That verdict can be `unknown`."""
    if subject is None:
        return view
    verdict = health_of(view, subject)
    if subject == "application" and (verdict == "stale" or not view["quorum"]):
        verdict = "unknown"  # the lost quorum is an alarm of the cluster
    both = {f"{each}_health": health_of(view, each) for each in ("cluster", "application")}
    return {**view, **both, "verdict": verdict, "problems": problems_of(view, subject)}


def why_unknown(view: Document) -> str:
    if "application_unknown" not in view:
        return f"{view['node']} runs a version before 0.6.0"
    return str(view["application_unknown"] or f"the status of {view['node']} is stale")
