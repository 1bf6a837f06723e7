"""A stand-in for a container engine: a chroot in namespaces, with an address on a bridge."""

import itertools
import os
import re
import shlex
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
GATEWAY = "10.76.0.1"
NUMBERS = itertools.count(2)


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=180, **options)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def until(attempt):
    """Repeats a function until its assertions hold."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return attempt()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def samples(page, language):
    text = (REPOSITORY / "docs/operating" / page).read_text()
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


@dataclass
class Image:
    root: Path
    config: dict


class Container:
    """The image's entry point as process 1, on a read-only root. Each has a new address."""

    def __init__(self, image, mounts, arguments=None, variables=None, user=None):
        config, root, number = image.config, image.root, next(NUMBERS)
        self.address = f"10.76.0.{number}"
        name = f"pod{number}"
        network = f"""
            ip netns add {name}
            ip link add {name} up master pods type veth peer name eth0 netns {name}
            ip -n {name} address add {self.address}/24 dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up
        """
        run("sh", "-ec", network)
        script = [f"mount --bind -o ro {root} {root}", f"mount -t proc proc {root}/proc"]
        for inside, outside in mounts.items():
            Path(f"{root}{inside}").mkdir(exist_ok=True)
            script.append(f"mount --bind {outside} {root}{inside}")
        uid, gid = (user or config["User"]).split(":")
        self.enter = [
            *("env", "-i", *config["Env"], *map("=".join, (variables or {}).items())),
            *("/usr/bin/unshare", f"--root={root}", f"--wd={config['WorkingDir']}"),
            *(f"--setuid={uid}", f"--setgid={gid}"),
        ]
        command = config["Entrypoint"] + (arguments or config["Cmd"])
        script.append("exec " + shlex.join(self.enter + command))
        namespaces = f"nsenter --net=/run/netns/{name} unshare --mount --pid --fork".split()
        self.process = subprocess.Popen([*namespaces, "sh", "-ec", "\n".join(script)])

    def pid(self):
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        assert children.exists() and children.read_text(), "the container is not running"
        return int(children.read_text())

    def inside(self, *command):
        namespaces = ["nsenter", f"--target={self.pid()}", "--net", "--mount", "--pid"]
        return [*namespaces, *self.enter, *command]

    def exec(self, *command):
        return run(*self.inside(*command))

    def stop(self, how=signal.SIGTERM):
        """Returns the exit status."""
        if self.process.poll() is None:
            os.kill(self.pid(), how)
        return self.process.wait(30)
