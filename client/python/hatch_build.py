"""Generates the package huntlog.v1 from the protos, in each build or when run as a program."""

import re
import shutil
from importlib import metadata
from importlib.resources import files
from pathlib import Path

from grpc_tools import protoc
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

HERE = Path(__file__).resolve().parent
# An sdist has its own copies of the repository's files, at the same relative paths.
ROOT = HERE if (HERE / "PKG-INFO").exists() else HERE.parents[1]
PROTOS = "proto/proto/huntlog/v1"


def generate_stubs():
    package = HERE / "src/huntlog/v1"
    shutil.rmtree(package, ignore_errors=True)
    includes = [f"-I{ROOT / 'proto/proto'}", f"-I{files('grpc_tools') / '_proto'}"]
    outputs = [f"--{kind}_out={HERE / 'src'}" for kind in ("python", "pyi", "grpc_python")]
    sources = sorted(map(str, (ROOT / PROTOS).glob("*.proto")))
    if protoc.main(["protoc", *includes, *outputs, *sources]) != 0:
        raise RuntimeError(f"protoc cannot compile the files in {ROOT / PROTOS}")
    (package / "__init__.py").touch()


def stub_requirements():
    """Returns the runtime that the stubs need, which is at least as new as their generator."""
    header = (HERE / "src/huntlog/v1/event_pb2.py").read_text()
    protobuf = re.search(r"Protobuf Python Version: (\S+)", header)[1]
    return [f"grpcio>={metadata.version('grpcio-tools')}", f"protobuf>={protobuf}"]


class StubsHook(BuildHookInterface):
    def initialize(self, version, build_data):
        if self.target_name == "sdist":
            build_data["force_include"] |= {str(ROOT / it): it for it in (PROTOS, "LICENSE")}
        else:
            generate_stubs()
            build_data["dependencies"] += stub_requirements()
            build_data["extra_metadata"][str(ROOT / "LICENSE")] = "LICENSE"


if __name__ == "__main__":
    generate_stubs()
