#!/usr/bin/env python3
"""Runs the package `time_series`, which compares the ingest of sensor readings with ClickHouse and PostgreSQL.

The first run installs ClickHouse's embedded build and the client libraries into a virtual environment in the user's cache.
"""

import os
import subprocess
import sys
import venv
from pathlib import Path

PACKAGES = ["chdb-core==26.12.0", "numpy==2.4.6", "pyarrow==27.0.0", "websockets==17.4"]
# The name has the versions, so a change installs them again.
ENVIRONMENT = Path.home() / ".cache/kalamdb" / "-".join(PACKAGES).replace("==", "-")


def main() -> None:
    if sys.version_info < (3, 11):
        sys.exit("error: the client libraries need Python 3.11 or later")
    python, installed = ENVIRONMENT / "bin/python", ENVIRONMENT / "installed"
    if not installed.exists():
        print(f"Installing {', '.join(PACKAGES)} into {ENVIRONMENT}", file=sys.stderr)
        venv.create(ENVIRONMENT, clear=True, symlinks=True, with_pip=True)
        subprocess.run([python, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", *PACKAGES], check=True)
        installed.touch()
    os.execve(python, [str(python), "-m", "time_series", *sys.argv[1:]], os.environ | {"PYTHONPATH": str(Path(__file__).parent)})


if __name__ == "__main__":
    main()
