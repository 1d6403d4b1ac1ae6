from tests.unit.cli.conftest import _own_environment, appliance, config, node, server, url

__all__ = ["_own_environment", "appliance", "config", "node", "server", "url"]
