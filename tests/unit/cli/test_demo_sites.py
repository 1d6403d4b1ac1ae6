"""The files and the addressing of a demo with two sites."""

import json
from contextlib import closing

import pytest
from psycopg.conninfo import conninfo_to_dict

from appliance.cli.client.demo_layout import Layout, chosen, plan
from appliance.cli.client.target import find_target
from appliance.cli.demo.ports import Ports
from appliance.config.model import NodeConfig


def stored(directory, sites):
    with closing(Ports()) as ports:
        layout = plan(directory, 2, ports.reserve_from, sites)
    layout.store("")
    return layout


def test_each_site_is_a_cluster_with_its_own_ca(tmp_path):
    layout = stored(tmp_path, 2)
    configs = [NodeConfig.load(node.config) for node in layout.all_nodes]
    assert [(c.cluster, list(c.members)) for c in configs[::2]] == [("east", ["n1", "n2"]), ("west", ["n3", "n4"])]
    east, west = (config.tls.ca.read_text() for config in configs[::2])
    assert (east != west, layout.bundle.read_text()) == (True, east + west)
    assert Layout.load(tmp_path) == layout


@pytest.mark.parametrize(("site", "names"), [("", ["n1", "n2"]), ("east", ["n1", "n2"]), ("west", ["n3", "n4"])])
def test_a_command_addresses_one_site_and_a_demo_command_both(tmp_path, monkeypatch, site, names):
    stored(tmp_path, 2)
    monkeypatch.setenv("APPLIANCE_CONFIG", str(tmp_path / site))
    assert [config.parent.name for config in find_target().configs] == names
    assert chosen("") == chosen(str(tmp_path / site)) == tmp_path


def test_a_stopped_demo_has_no_known_primary_site_and_down_removes_it(tmp_path, appliance):
    layout = stored(tmp_path, 2)
    found = appliance("demo", "status", "--dir", tmp_path, "-o", "json")
    document = json.loads(found.out)
    assert (found.code, document["primary_site"]) == (3, None)
    assert [member["site"] for member in document["members"]] == ["east", "east", "west", "west"]
    read = conninfo_to_dict(document["dsn"])
    assert (len(read["port"].split(",")), read["sslrootcert"]) == (4, str(layout.bundle))
    assert appliance("demo", "down", "--dir", tmp_path).code == 0
    assert not tmp_path.exists()


def test_a_demo_with_one_site_has_no_site_fields_and_gets_no_second_site(tmp_path, appliance):
    stored(tmp_path, 1)
    assert '"site"' not in (tmp_path / "demo.json").read_text()
    assert 'site"' not in appliance("demo", "status", "--dir", tmp_path, "-o", "json").out
    found = appliance("demo", "up", "--sites", 2, "--dir", tmp_path)
    assert (found.code, "has one site" in found.err) == (4, True)


@pytest.mark.parametrize("sites", ["0", "3", "two"])
def test_a_bad_number_of_sites_is_refused(tmp_path, appliance, sites):
    found = appliance("demo", "up", "--sites", sites, "--dir", tmp_path / "demo")
    assert (found.code, "--sites" in found.err, list(tmp_path.iterdir())) == (2, True, [])
