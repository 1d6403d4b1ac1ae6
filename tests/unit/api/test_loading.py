"""An installation in which FastAPI cannot be imported."""

import sys

import httpx2
import pytest

import appliance.api
from appliance.api.server import ApiServer


@pytest.mark.parametrize("source", ["import missing_package", "def truncated(", "raise TypeError('other version')"])
def test_an_api_that_cannot_be_loaded_is_reported_and_health_checks_still_work(node, monkeypatch, tmp_path, source):
    (tmp_path / "app.py").write_text(source)
    monkeypatch.delitem(sys.modules, "appliance.api.app", raising=False)
    monkeypatch.setattr(appliance.api, "__path__", [str(tmp_path), *appliance.api.__path__])
    server = ApiServer(node, "127.0.0.1:0", None, "token")
    server.start()
    try:
        with httpx2.Client(base_url=f"http://127.0.0.1:{server.addresses[0][1]}", timeout=15) as http:
            answer = http.get("/api/v1/members")
            assert (answer.status_code, answer.json()["code"]) == (503, "api.unavailable")
            assert http.get("/liveness").status_code == 200
    finally:
        server.stop(5.0)
