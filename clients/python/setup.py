"""Adds the API's messages to the package, generated from proto/."""

import re
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from setuptools import setup
from setuptools.command.build_py import build_py

CONTRACT = "approvals/v1"


class BuildWithContract(build_py):
    def run(self) -> None:
        super().run()
        package = Path("src" if self.editable_mode else self.build_lib) / "approval_client/proto"
        package.mkdir(exist_ok=True)
        # Only proxies call HttpCheckService.
        files = sorted(file for file in Path("proto", CONTRACT).glob("*.proto") if file.stem != "http_checks")
        with TemporaryDirectory() as out:
            protoc = [sys.executable, "-m", "grpc_tools.protoc", "-Iproto", f"--python_out={out}", f"--pyi_out={out}"]
            subprocess.run([*protoc, *files], check=True)
            for module in Path(out, CONTRACT).iterdir():
                # The modules import each other, and pickle finds a message by its module's name.
                code = re.sub(r"approvals\.v1(?= import |\.\w+_pb2)", "approval_client.proto", module.read_text())
                (package / module.name).write_text(code)
        exports = "".join(f"from .{file.stem}_pb2 import *\n" for file in files)
        (package / "__init__.py").write_text(f'"""The messages of the API."""\n\n{exports}')


setup(cmdclass={"build_py": BuildWithContract})
