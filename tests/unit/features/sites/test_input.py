"""Tokens, messages from a peer, the arbiter's file and the section `site_failover`."""

import json
from random import Random

import pytest
import yaml

from appliance.cluster.config import read_policy
from appliance.cluster.config_parsers import ConfigError
from appliance.cluster.links.values import LinkKind
from appliance.config.errors import ConfigProblem
from appliance.features.link import messages, token
from appliance.features.sites.arbiter import config
from appliance.features.sites.arbiter.store import Store
from tests.unit.cluster import sites

TICKET = token.Ticket(sites.SITE, LinkKind.ARBITER, "s3cret", sites.card(), 15)
OTHER = token.Ticket(sites.ARBITER, LinkKind.ARBITER, "s3cret", sites.ARBITERS_CARD, 15)


def mutated(document, rng):
    """Replace or drop one value at a random depth."""
    keys = list(document) if isinstance(document, dict) else range(len(document)) if isinstance(document, list) else ()
    if not keys or rng.random() < 0.2:
        return rng.choice([None, -1, 1.5, 10**400, "", "x\0", True, [], {}, [[]], {"a": 1}])
    key, changed = rng.choice(keys), document.copy()
    changed[key] = mutated(document[key], rng)
    if rng.random() < 0.1:
        del changed[key]
    return changed


def test_a_damaged_token_is_refused_without_showing_it():
    line = TICKET.encode()
    assert token.decode(f" {line}\n") == TICKET
    for seed in range(2000):
        rng = Random(seed)
        at = rng.randrange(len(line))
        damaged = rng.choice([line[:at], line[at:], line[:at] + rng.choice("aZ_ =é\0") + line[at + 1 :]])
        try:
            assert isinstance(token.decode(damaged), token.Ticket)
        except ValueError as error:
            assert "s3cret" not in str(error), seed  # noqa: PT017


def test_any_message_is_read_or_refused():
    watch = messages.Watch(sites.card(agreed=sites.TERMS), position=sites.END)
    assert messages.decode(messages.encode(watch)) == watch
    refused = 0
    for seed in range(3000):
        try:
            messages.decode(json.dumps(mutated(json.loads(messages.encode(watch)), Random(seed))).encode())
        except messages.LinkError:
            refused += 1
    assert 1000 < refused < 3000


def test_a_newer_peers_fields_are_ignored_and_its_version_is_named():
    assert messages.decode(b'{"version": 1, "type": "AskPasswords", "body": {"new": 1}}') == messages.AskPasswords()
    with pytest.raises(messages.LinkError, match="link version 2"):
        messages.decode(b'{"version": 2}')
    with pytest.raises(messages.LinkError, match="unreadable"):
        messages.decode(messages.encode(messages.Declined("\ud800")))


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({"tokens": [TICKET.encode()]}, "two tokens"),
        ({"tokens": [TICKET.encode()] * 2}, "one from each site"),
        ({"tokens": [TICKET.encode(), "junk"]}, "not a link token"),
        (
            {"tokens": [TICKET.encode(), token.Ticket(sites.SITE, LinkKind.SITE, "", sites.card()).encode()]},
            "--arbiter",
        ),
        ({"address": "0.0.0.0:7400"}, "wildcard"),
        ({"adress": "x"}, "address"),
    ],
)
def test_a_bad_arbiter_file_is_refused_without_showing_a_token(tmp_path, changes, said):
    good = {"name": "third", "address": "10.0.3.1:7400", "tokens": [TICKET.encode(), OTHER.encode()]}
    (file := tmp_path / "arbiter.yml").write_text(yaml.safe_dump(good))
    assert config.load(file).name == "third"
    file.write_text(yaml.safe_dump(good | changes))
    with pytest.raises(ConfigProblem, match=said) as caught:
        config.load(file)
    assert TICKET.encode()[:20] not in str(caught.value)


def test_the_arbiters_directory_serves_one_process_and_one_name(tmp_path):
    Store(tmp_path / "state", "third")
    with pytest.raises(ValueError, match="in use"):
        Store(tmp_path / "state", "third")
    for name, file, text, said in (("other", "", "", "belongs to"), ("third", "state.json", "{", "damaged")):
        (copy := tmp_path / name).mkdir()
        (copy / "identity.pem").write_bytes((tmp_path / "state" / "identity.pem").read_bytes())
        (copy / (file or "unused")).write_text(text)
        with pytest.raises(ValueError, match=said):
            Store(copy, name)


@pytest.mark.parametrize(
    ("document", "said"),
    [
        ({"site_failover": {"after": "17s"}}, "at least 18s"),
        ({"site_failover": {"after": "60s"}, "failsafe_mode": True}, "failsafe_mode"),
        ({"site_failover": {"arbiter": "x"}}, "unknown setting"),
    ],
)
def test_unsafe_settings_are_refused(document, said):
    with pytest.raises(ConfigError, match=said):
        read_policy(document)
