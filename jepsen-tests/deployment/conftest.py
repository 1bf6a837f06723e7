"""`scripts/test.d/check-packages containers` runs these tests as root, in private namespaces."""

import json
import os
from pathlib import Path

import pytest
from engine import GATEWAY, REPOSITORY, Image, run


@pytest.fixture(scope="session")
def image(tmp_path_factory):
    assert os.getpid() == 1 or os.getppid() == 1, "run scripts/test.d/check-packages containers"
    run("mount", "-t", "tmpfs", "none", "/run")
    run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{GATEWAY}/24", "dev", "pods")

    store = tmp_path_factory.mktemp("buildah")
    settings = f'[storage]\ndriver = "vfs"\ngraphroot = "{store}/graph"\nrunroot = "/run/buildah"\n'
    (store / "storage.conf").write_text(settings)
    os.environ.update(CONTAINERS_STORAGE_CONF=f"{store}/storage.conf", BUILDER="buildah")
    run(REPOSITORY / "scripts/image", os.environ["TARBALL"])
    config = json.loads(run("buildah", "inspect", "--type", "image", "huntlog"))["OCIv1"]["config"]
    container = run("buildah", "from", "--pull-never", "huntlog").strip()
    root = Path(run("buildah", "mount", container).strip())
    # A container engine provides these.
    (root / "proc").mkdir()
    (root / "dev").mkdir()
    run("cp", "-a", "/dev/null", "/dev/urandom", root / "dev")
    os.environ["PATH"] += f":{root}/usr/local/bin"
    return Image(root, config)
