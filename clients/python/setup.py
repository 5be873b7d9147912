"""Adds the API's messages to the package, generated from proto/."""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from setuptools import setup
from setuptools.command.build_py import build_py

CONTRACT = "approvals/v1/approvals"


class BuildWithContract(build_py):
    def run(self) -> None:
        super().run()
        package = Path("src" if self.editable_mode else self.build_lib) / "approval_client"
        with TemporaryDirectory() as out:
            protoc = [sys.executable, "-m", "grpc_tools.protoc", "-Iproto", f"--python_out={out}", f"--pyi_out={out}"]
            subprocess.run([*protoc, f"{CONTRACT}.proto"], check=True)
            for suffix in (".py", ".pyi"):
                code = Path(out, f"{CONTRACT}_pb2{suffix}").read_text()
                # Messages are found by the name of their module, for example by pickle.
                code = code.replace("approvals.v1.approvals_pb2", "approval_client.proto")
                (package / f"proto{suffix}").write_text(code)


setup(cmdclass={"build_py": BuildWithContract})
