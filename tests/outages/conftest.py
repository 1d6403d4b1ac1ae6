from tests.harness.evidence import pytest_runtest_makereport  # noqa: F401  # pytest finds it here
