"""A real S3 bucket with versioning and object locking, on loopback.

It runs on MinIO. With versioning, SeaweedFS 4.18 reports a folder as an object, so pgBackRest cannot list it.
"""

import hashlib
import shutil
import subprocess
import time
from base64 import b64encode
from contextlib import contextmanager

from tests.harness.certificates import Certificates
from tests.harness.places import free_ports
from tests.harness.s3 import S3_KEY, S3_SECRET
from tests.suite.servers import minio_program

_START_LIMIT_S = 120.0
_RETENTION = (
    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>"
    "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
)


def _put(url, ca, header, body=""):
    login = ("--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{S3_KEY}:{S3_SECRET}")
    headers = ("-H", header, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "Content-Type: application/xml")
    options = ("-sS", "--fail-with-body", "--noproxy", "*", "--cacert", ca, "-X", "PUT", "--data-binary", body)
    return subprocess.run(["curl", *options, *login, *headers, url], capture_output=True, timeout=60, check=False)


@contextmanager
def locked_bucket(parent):
    """Run the server below `parent`, and yield the section `s3` of node.yml."""
    home = parent / "minio"
    (port,) = free_ports(1)
    tls = Certificates(home).member("s3")
    (home / "certs").mkdir()
    shutil.copy(tls.cert, home / "certs/public.crt")
    shutil.copy(tls.key, home / "certs/private.key")
    argv = [minio_program(), "server", f"--address=127.0.0.1:{port}", f"--certs-dir={home}/certs", home / "data"]
    environment = {"HOME": home, "MINIO_ROOT_USER": S3_KEY, "MINIO_ROOT_PASSWORD": S3_SECRET}
    environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
    url = f"https://localhost:{port}/tested"
    with (home / "log").open("wb") as log, subprocess.Popen(argv, env=environment, stdout=log, stderr=log) as process:
        try:
            until_s = time.monotonic() + _START_LIMIT_S
            while (created := _put(url, tls.ca, "x-amz-bucket-object-lock-enabled: true")).returncode:
                assert time.monotonic() < until_s, (created, (home / "log").read_text()[-2000:])
                time.sleep(0.2)
            checksum = b64encode(hashlib.md5(_RETENTION.encode(), usedforsecurity=False).digest()).decode()
            locked = _put(f"{url}?object-lock=", tls.ca, f"Content-MD5: {checksum}", _RETENTION)
            assert locked.returncode == 0, locked
            yield {"endpoint": f"localhost:{port}", "bucket": "tested", "uri_style": "path", "ca_file": str(tls.ca)}
        finally:
            process.kill()
