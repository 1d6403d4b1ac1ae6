"""`verify` on a CPU without x86-64-v2."""

import pytest

from appliance.features.integrity.task import check_cpu
from appliance.postgres.util.errors import PostgresError

KVM64 = "flags\t\t: fpu sse sse2 pni cx16 lahf_lm\n"


@pytest.mark.parametrize(
    ("cpu", "numpy", "runs"),
    [
        (KVM64, "2.3.5", True),
        (KVM64, "2.4.0", False),
        ("flags\t\t: sse2 ssse3 sse4_1 sse4_2 popcnt\n", "2.6.0", True),
        ("Features\t: fp asimd\n", "2.6.0", True),
    ],
)
def test_a_numpy_that_would_crash_is_named_with_the_fix(tmp_path, monkeypatch, cpu, numpy, runs):
    monkeypatch.setattr("importlib.metadata.version", lambda _: numpy)
    (cpuinfo := tmp_path / "cpuinfo").write_text(cpu)
    if runs:
        check_cpu(cpuinfo)
    else:
        with pytest.raises(PostgresError, match="lacks popcnt, sse4_1, sse4_2, ssse3; give the virtual machine"):
            check_cpu(cpuinfo)
