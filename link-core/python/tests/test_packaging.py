"""Installs the package outside the checkout. Compiling it takes minutes, so these are long tests."""

import os
import shutil
import subprocess
import sys

import pytest
from conftest import REPOSITORY, TARGET

pytestmark = pytest.mark.skipif(os.environ.get("KALAMDB_LONG_TESTS", "0") == "0", reason="a long test")


@pytest.mark.parametrize("source", ["wheel", "git"])
def test_the_installed_package_passes_the_tests_of_interruptions(tmp_path, source):
    def run(*command):
        env = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        subprocess.run(command, cwd=tmp_path, env=env | {"CARGO_TARGET_DIR": str(TARGET)}, check=True)

    run(sys.executable, "-m", "venv", "venv")
    python = tmp_path / "venv/bin/python"
    if source == "wheel":
        run(python, "-m", "pip", "wheel", "--quiet", REPOSITORY / "link-core/python")
        [package] = tmp_path.glob("*-abi3-*.whl")
    else:
        package = f"git+{REPOSITORY.as_uri()}#subdirectory=link-core/python"
    run(python, "-m", "pip", "install", "--quiet", package, "pytest")
    tests = shutil.copytree(REPOSITORY / "link-core/python/tests", tmp_path / "link-core/python/tests")
    run(python, "-m", "pytest", "--quiet", tests / "test_interruptions.py", tests / "test_queries.py")
