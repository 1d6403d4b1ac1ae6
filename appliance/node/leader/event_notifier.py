"""Deliver cluster events to the log and the operator's webhooks. The Raft leader delivers each event once.

Delivery progress is part of the cluster state, so the next Raft leader continues from there. If a leader dies between
delivering and recording, or a webhook blocks it for longer than HANDOVER_S, the last events are delivered twice with
the same delivery number.
"""

import hmac
import json
from collections.abc import Mapping
from hashlib import sha256
from threading import Event as Flag
from threading import Thread
from urllib.parse import urlsplit

from appliance.cluster.codec import encode_command
from appliance.cluster.commands import NoteTold
from appliance.cluster.json_values import to_json
from appliance.cluster.records import Event
from appliance.cluster.redaction import hidden_event
from appliance.cluster.state import ClusterState
from appliance.config.sections import WebhooksSection
from appliance.ha.model.observation import Alert
from appliance.input import InputError, read_key
from appliance.node.runtime.clock import boottime_s
from appliance.node.runtime.event_log import EventLog
from raft import Replica

_POLL_S = 1.0
HANDOVER_S = 3.0
"""A new Raft leader waits this long. The old one has half of it to finish delivering, and the rest to record that."""
_PROPOSE_LIMIT_S = 5.0
TRIES = 5
"""Delivery attempts per webhook. The delay between them starts at one second and doubles."""
ALERT_S = 3600.0
"""How long a failed delivery is reported if no later event shows that the webhook works again."""


class EventNotifier:
    def __init__(self, cluster: str, hooks: WebhooksSection, replica: Replica[ClusterState], events: EventLog) -> None:
        self._cluster = cluster
        self._hooks = hooks
        self._replica = replica
        self._events = events
        self._ending = Flag()
        self._told = 0
        """number of the last event that this process delivered, whether or not the cluster state records it"""
        self._failures: Mapping[str, tuple[float, str]] = {}
        """by URL, the time and the problem of a last delivery that failed; replaced whole, for the control loop"""

    @property
    def alerts(self) -> tuple[Alert, ...]:
        hint = "check the receiver, `webhooks` in node.yml and the node's proxy variables"
        return tuple(
            Alert("webhook.failed", f"an event was not delivered to the webhook at {_origin(url)}: {problem}", hint)
            for url, (failed_s, problem) in self._failures.items()
            if boottime_s() - failed_s < ALERT_S
        )

    def start(self) -> None:
        Thread(target=self._work, name="event-notifier", daemon=True).start()

    def stop(self) -> None:
        self._ending.set()

    def _work(self) -> None:
        while not self._ending.wait(_POLL_S):
            self.poll()

    def poll(self) -> None:
        """Deliver new events if this node is the Raft leader. Record the progress even if it no longer is."""
        view = self._replica.view()
        news = [hidden_event(event) for event in view.state.events if event.number > max(view.state.told, self._told)]
        if news and view.leading_since_s is not None and boottime_s() - view.leading_since_s >= HANDOVER_S:
            self._deliver(news)
        if self._told > view.state.told:
            command = encode_command(NoteTold(self._told))
            self._replica.propose(command, f"told-{self._told}", _PROPOSE_LIMIT_S).result()

    def _deliver(self, news: list[Event]) -> None:
        led_s = boottime_s()
        for event in news:  # log first, so that an unreachable webhook does not delay the log
            self._events.emit("cluster.event", **{name: text for name, text in to_json(event).items() if text != ""})
        for event in news:
            if self._replica.view().is_leader:
                led_s = boottime_s()
            elif boottime_s() - led_s > HANDOVER_S / 2:
                break  # the next Raft leader continues from here
            if not all(self._send(url, event) for url in self._hooks.urls):
                break
            self._told = event.number

    def _send(self, url: str, event: Event) -> bool:
        """Post an event with exponential backoff. After the last attempt, skip it and log the failure.

        Return False if the node stops first, so that the event is left to the next Raft leader.
        """
        body = json.dumps({"cluster": self._cluster, "event": to_json(event)}).encode()
        problem = ""
        for tried in range(TRIES):
            problem = post(url, body, self._headers(event, body), self._hooks.timeout)
            if not problem:
                self._failures = {other: failure for other, failure in self._failures.items() if other != url}
                return True
            if self._ending.wait(2.0**tried if tried < TRIES - 1 else 0.0):
                return False
        self._failures = {**self._failures, url: (boottime_s(), problem)}
        self._events.emit("webhook.failed", "error", url=_origin(url), number=event.number, problem=problem)
        return True

    def _headers(self, event: Event, body: bytes) -> Mapping[str, str]:
        headers = {
            "Content-Type": "application/json",
            "X-Appliance-Event": event.kind,
            "X-Appliance-Delivery": f"{self._cluster}-{event.number}",
        }
        if self._hooks.secret_file is None:
            return headers
        try:
            secret = read_key(self._hooks.secret_file)
        except (OSError, InputError):
            return headers  # a receiver that checks signatures rejects it, and that failure is logged
        return headers | {"X-Appliance-Signature-256": f"sha256={hmac.new(secret, body, sha256).hexdigest()}"}


def _origin(url: str) -> str:
    """Return the scheme, host and port. The login, path and query of a webhook's URL are often its secret."""
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"


def post(url: str, body: bytes, headers: Mapping[str, str], timeout_s: float) -> str:
    """Post the body. Return an error message, or an empty string on success."""
    import httpx2  # imported only if a webhook is configured

    try:
        answer = httpx2.post(url, content=body, headers=dict(headers), timeout=timeout_s)
    except ImportError:
        return (
            "a SOCKS proxy is set in the environment, which needs the package socksio; install it, or unset ALL_PROXY"
        )
    except (httpx2.InvalidURL, ValueError):  # the message would quote the URL
        return "the webhook's URL or a proxy variable such as HTTPS_PROXY is invalid"
    except (httpx2.HTTPError, OSError) as error:
        return str(error).replace(url, _origin(url)) or type(error).__name__
    return "" if answer.is_success else f"HTTP {answer.status_code}"
