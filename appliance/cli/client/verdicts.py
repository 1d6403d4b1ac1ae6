"""Read the two verdicts of a cluster view."""

from typing import Literal

from appliance.cli.client.api import Document

Subject = Literal["cluster", "application"]


def problems_of(view: Document, subject: Subject) -> list[Document]:
    """A stale view puts both subjects in doubt."""
    wanted = subject == "application"
    return [each for each in view["problems"] if each["application"] == wanted or each["severity"] == "stale"]


def application_headline(view: Document) -> str:
    """Return a text such as `application blocked; cluster healthy`; empty unless the application has a problem."""
    return str(view["headline"]) if view["application_health"] in {"degraded", "critical"} else ""


def narrowed(view: Document, subject: Subject | None) -> Document:
    """Return the view with the verdict and the problems of one subject. That verdict can be `unknown`."""
    if subject is None:
        return view
    verdict = view[f"{subject}_health"]
    if subject == "application" and (verdict == "stale" or not view["quorum"]):
        verdict = "unknown"  # the lost quorum is an alarm of the cluster
    return {**view, "verdict": verdict, "problems": problems_of(view, subject)}


def why_unknown(view: Document) -> str:
    return str(view["application_unknown"] or f"the status of {view['node']} is stale")
