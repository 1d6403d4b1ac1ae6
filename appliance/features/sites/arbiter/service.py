"""The arbiter's answers to the sites' watches."""

import threading
from collections.abc import Callable
from contextlib import suppress

from appliance.cluster.links.values import Addresses, Card, Link, LinkKind
from appliance.cluster.sites.values import SiteCard
from appliance.features.link import client, token
from appliance.features.link.client import Changes
from appliance.features.link.messages import LinkError
from appliance.features.sites.arbiter.config import ArbiterConfig
from appliance.features.sites.arbiter.store import Store
from appliance.features.sites.rules.arbitration import Record, arbitrate
from appliance.frozen import replace
from appliance.ha.model.linked.link_messages import Answer, Watch
from appliance.ha.model.linked.links import DOWN_S, Arbitration
from appliance.node.runtime.clock import boottime_s, wall_s

_STORE_POSITION_S = 5.0


class Arbiter:
    def __init__(self, config: ArbiterConfig, store: Store, log: Callable[[str], None]) -> None:
        self._config, self._store, self._log = config, store, log
        self._tickets = [token.decode(line) for line in config.tokens]
        self._lock, self._changes = threading.Lock(), Changes()
        self._cards: dict[str, SiteCard] = {}
        self._asked_s: dict[str, float] = {}
        self._confirmed_s = self._stored_s = boottime_s()
        """It may have confirmed a site just before this process started."""
        stored, listed = store.value, {ticket.link for ticket in self._tickets}
        self._position = stored.position
        links = {name: link for name, link in stored.links.items() if name in listed}
        if links != stored.links:  # a new link may count its terms from the start
            stored = replace(stored, record=Record())
        # The clock keeps the cards in order if the file is lost.
        store.write(replace(stored, links=links, version=max(stored.version + 1, int(wall_s()))))

    def find(self, link: str) -> Link | None:
        return self._store.value.links.get(link)

    @property
    def linked(self) -> bool:
        return all(self.find(ticket.link) for ticket in self._tickets)

    def accept_tokens(self) -> list[str]:
        """Present the tokens that are not accepted yet. Return the problems."""
        problems = []
        for ticket in (ticket for ticket in self._tickets if self.find(ticket.link) is None):
            try:
                card = client.accept(ticket, self._card(None))
                with self._lock:
                    link = Link(ticket.link, LinkKind.ARBITER, card.cluster, card)
                    self._store.write(replace(self._store.value, links={**self._store.value.links, link.id: link}))
                self._log(f"linked to site {card.cluster}")
            except (LinkError, OSError) as error:
                problems.append(f"cannot link to site {ticket.card.cluster}: {error}")
        return problems

    def _card(self, link: Link | None) -> Card:
        """Its index must rise when `trusts` changes, so that the site records the card."""
        config, peer = self._config, link.card if link is not None else None
        members = {config.name: Addresses(config.address, zone=config.zone or "")}
        trusts = peer.authorities.names if peer is not None else ()
        return Card(
            self._store.authorities, members, self._store.value.version, peer.index if peer else 0, trusts=trusts
        )

    def handle(self, link: Link, message: object) -> Answer:
        if not isinstance(message, Watch):
            raise LinkError(f"the arbiter does not answer {type(message).__name__}")
        client.checked(message.card, link.peer)
        try:
            with self._lock:
                self._note(link.id, message)
            version = self._changes.wait(message.known)
            with self._lock:
                return self._answer(link, message, version)
        except OSError as error:
            raise LinkError(f"the arbiter cannot write to {self._config.state_dir}: {error.strerror}") from error

    def _note(self, name: str, watch: Watch) -> None:
        stored, card = self._store.value, watch.card
        link = stored.links[name]
        assert link.card is not None
        if card.order > link.card.order and card.authorities != link.card.authorities:
            self._store.write(replace(stored, links={**stored.links, name: replace(link, card=card)}))
        known = self._cards.get(link.peer)
        sites = {ticket.card.cluster for ticket in self._tickets}
        if card.site is not None and card.site.term.owner not in sites:
            raise LinkError(f"the arbiter is for {' and '.join(sorted(sites))}, not for {card.site.term.owner}")
        if watch.current and card.site is not None and (known is None or card.site.term.number >= known.term.number):
            self._cards[link.peer] = card.site
            if known is None or card.site.term != known.term:
                self._changes.note(object())

    def _answer(self, link: Link, watch: Watch, version: str) -> Answer:
        """Decide, write the decision to disk, and only then answer."""
        stored, now_s, site = self._store.value, boottime_s(), link.peer
        record, confirms = stored.record, False
        if watch.current and watch.card.site is not None and site in self._cards:
            cards = self._cards | {site: watch.card.site}
            # An owner that is asking gets the next confirmation, which loses nothing.
            asks = any(now_s - at_s <= DOWN_S for name, at_s in self._asked_s.items() if name != site)
            self._asked_s[site], takes_over = now_s, watch.takes_over and not asks
            record, confirms = arbitrate(record, cards, site, now_s - self._confirmed_s, takes_over=takes_over)
        system = watch.card.system_identifier if confirms else stored.system_identifier
        same = record.holder == stored.record.holder and stored.system_identifier in {"", system}
        position = self._position if same else None
        stored = replace(stored, system_identifier=system)
        if confirms and watch.position is not None:
            position = max(position or watch.position, watch.position)
        if record != stored.record or not same:
            self._store.write(replace(stored, record=record, position=position))
        elif now_s - self._stored_s >= _STORE_POSITION_S:
            self._stored_s = now_s
            with suppress(OSError):  # a full disk must not stop the primary; no grant could be written either
                self._store.write(replace(stored, position=position))
        self._position, self._confirmed_s = position, boottime_s() if confirms else self._confirmed_s
        if record != stored.record and record.term is not None:
            self._changes.note(object())
            confirmed = f"confirming {record.holder}" if record.holder == record.term.owner else "not confirmed yet"
            self._log(f"term {record.term.number} belongs to {record.term.owner} ({record.term.cause}), {confirmed}")
        arbitration = Arbitration(record.term, record.holder, boottime_s() - self._confirmed_s, position, system)
        confirmed_term = record.term.number if confirms and record.term is not None else 0
        return Answer(self._card(self.find(link.id)), version, True, confirmed=confirmed_term, arbitration=arbitration)
