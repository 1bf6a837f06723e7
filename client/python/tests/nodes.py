"""Real nodes for the tests, the fault run and the benchmark. JEPSEN_BINARIES has the programs."""

import json
import os
import signal
import socket
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
BINARIES = Path(os.environ.get("JEPSEN_BINARIES") or REPOSITORY / "target/debug").resolve()


def until(condition, seconds=30):
    """Polls a state of another process, for which there is no event to wait on."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.05)
    return result


def free_addresses(count):
    with ExitStack() as stack:
        sockets = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)
        ]
        return [f"127.0.0.1:{it.getsockname()[1]}" for it in sockets]


class Nodes:
    """A cluster in `directory`. `addresses` has each node's client, peer and admin address."""

    def __init__(self, directory, count, partitions=1, flags=(), addresses=None, wrapper=None):
        self.directory, self.flags, self.wrapper = directory, flags, wrapper or (lambda node: [])
        addresses = addresses or free_addresses(3 * count)
        listen = {n: addresses[3 * n - 3 : 3 * n] for n in range(1, count + 1)}
        self.addresses = {n: client for n, (client, _, _) in listen.items()}
        self.endpoints = ",".join(self.addresses.values())
        self.processes = {}
        self.ctl_flags = []
        members = ", ".join(
            f'{{ id = {n}, client_address = "{client}", peer_address = "{peer}" }}'
            for n, (client, peer, _) in listen.items()
        )
        for n, (client, peer, admin) in listen.items():
            (directory / f"node{n}.toml").write_text(
                f'node = {{ id = {n}, data_dir = "data{n}" }}\n'
                f'listen = {{ client = "{client}", peer = "{peer}", admin = "{admin}" }}\n'
                f'[cluster]\nname = "python"\npartitions = {partitions}\n'
                f"initial_members = [{members}]\n"
            )

    def __enter__(self):
        with ExitStack() as stack:
            stack.push(self)
            self.heal()
            stack.pop_all()
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        for node in list(self.processes):
            self.kill(node)

    def heal(self):
        """Resumes or starts every node, and waits until the cluster is healthy."""
        self.signal(signal.SIGCONT, *self.processes)
        for node in self.addresses.keys() - self.processes.keys():
            self.start(node)
        until(lambda: self.ctl("cluster", "health", check=False) is not None)

    def start(self, node):
        command = [BINARIES / "huntlog-node", "run", "--config", f"node{node}.toml"]
        with open(self.directory / f"node{node}.log", "a") as log:
            self.processes[node] = subprocess.Popen(
                [*self.wrapper(node), *command, *self.flags], cwd=self.directory, stderr=log
            )

    def kill(self, node):
        self.processes[node].kill()
        self.wait(node)

    def wait(self, node):
        """Waits until the node has exited."""
        self.processes[node].wait()
        del self.processes[node]

    def signal(self, number, *nodes):
        for node in nodes:
            self.processes[node].send_signal(number)
            if number == signal.SIGSTOP:
                os.waitpid(self.processes[node].pid, os.WUNTRACED)

    def ctl(self, *arguments, check=True):
        """Runs huntctl, and returns its output; None if it fails."""
        command = [BINARIES / "huntctl", "--endpoints", self.endpoints, *self.ctl_flags, *arguments]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True)
        assert done.returncode == 0 or not check, done.stderr
        return None if done.returncode else done.stdout

    def leaders(self):
        """Returns the leader of each partition."""
        return self.query("cluster", "health")["leader_ids"]

    def query(self, *arguments):
        """Runs a command that reads. It is repeated, since it can fail while leadership moves."""
        return json.loads(until(lambda: self.ctl("-o", "json", *arguments, check=False)))
