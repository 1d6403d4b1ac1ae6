"""The result files of a find or an extract, and the programs that write and read them."""

import hashlib
import shutil
from pathlib import Path

from appliance.cluster.backup.values import OutputFile
from appliance.features.backup.jobs.specs import Site


def new_output_dir(site: Site, operation: str) -> Path:
    site.outputs_dir.mkdir(mode=0o700, exist_ok=True)
    shutil.rmtree(directory := site.output_dir(operation), ignore_errors=True)
    directory.mkdir(mode=0o700)
    return directory


def listed_files(directory: Path) -> tuple[OutputFile, ...]:
    found = []
    for path in sorted(directory.iterdir()):
        with path.open("rb") as file:
            found.append(OutputFile(path.name, path.stat().st_size, hashlib.file_digest(file, "sha256").hexdigest()))
    return tuple(found)
