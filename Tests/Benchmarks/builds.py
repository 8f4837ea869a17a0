"""Starts a build in its own directories, so that several builds can be measured in one run."""

import os
import shutil
import tempfile
from pathlib import Path

from figures import Bench, compiled_client
from mesh import Mesh
from paths import Topology
from processes import Failure, Processes

OWN = os.environ.get("MESH_BIN") or Path(__file__).resolve().parents[2] / ".build/release"


def start(cleanup, executables, paths, seconds):
    directory = tempfile.mkdtemp(prefix="mesh-bench.", dir="/tmp")
    cleanup.callback(shutil.rmtree, directory, ignore_errors=True)
    # nginx runs as another user, who has to reach its files.
    os.chmod(directory, 0o711)
    processes = Processes(directory)
    mesh = Mesh(processes, directory, os.path.abspath(executables))
    cleanup.callback(mesh.stop_node)
    cleanup.callback(processes.end_all)
    client = compiled_client(processes, directory)
    topology = Topology(processes, directory, mesh, client).raise_paths(paths)
    if topology.unavailable:
        raise Failure(f"these paths of {executables} don't start: {topology.unavailable}")
    return Bench(processes, topology, mesh, client, seconds)
