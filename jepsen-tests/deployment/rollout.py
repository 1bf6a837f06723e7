"""The manifest's rollout under Kubernetes's controllers: `scripts/test.d/check-packages rollout`.

No container runs. The test reports each pod's readiness, as a kubelet would.
"""

import json
import re

import pytest
from control_plane import control_plane, kubectl
from engine import REPOSITORY, run, samples, until

DEPLOY = REPOSITORY / "cluster-configs/deploy"
MANIFEST = (DEPLOY / "kubernetes.yaml").read_text()
EVICT = re.search(r"(?s)evict\(\) {.*?\n}", "".join(samples("kubernetes.md", "console")))[0]


def await_value(subject, path, expected):
    def attempt():
        assert kubectl(f"get {subject} -o jsonpath={{{path}}}") == expected

    until(attempt)


def apply(manifest, image):
    """Returns once the controller has acted on the manifest."""
    kubectl("apply -f -", input=manifest.replace("localhost/huntlog", image))
    generation = kubectl("get statefulset/huntlog -o jsonpath={.metadata.generation}")
    await_value("statefulset/huntlog", ".status.observedGeneration", generation)


def await_images(expected):
    await_value("pods", ".items[*].spec.containers[0].image", expected)


def report(number, ready):
    # The pod has been in this state for longer than any minReadySeconds.
    since = "2020-01-01T00:00:00Z"
    condition = {"type": "Ready", "status": str(ready), "lastTransitionTime": since}
    patch = json.dumps({"status": {"phase": "Running", "conditions": [condition]}})
    kubectl(f"patch pod huntlog-{number} --subresource status --patch", patch)


def evict(number):
    run("sh", "-c", f"{EVICT}\nevict huntlog-{number}")


def assert_protected(number):
    await_value("pdb/huntlog", ".status.currentHealthy", "2")
    with pytest.raises(AssertionError, match="disruption budget"):
        evict(number)


def test_a_rollout_never_stops_a_second_pod(tmp_path):
    with control_plane(tmp_path):
        # Release 0.12.0 has the default strategy. Its second pod is down.
        kubectl("create namespace huntlog")
        apply(re.sub("updateStrategy:.*", "", MANIFEST), "old")
        await_images("old old old")
        for number in (1, 2, 3):
            report(number, ready=number != 2)
        await_value("statefulset/huntlog", ".status.availableReplicas", "2")

        apply(MANIFEST, "new")
        await_images("old old old")
        assert_protected(3)

        # The pod that is down may go. Each other pod waits until the one before it is ready.
        for number, images in (2, "old new old"), (3, "old new new"):
            evict(number)
            await_images(images)
            assert_protected(1)
            report(number, ready=True)
            await_value("pdb/huntlog", ".status.disruptionsAllowed", "1")
        evict(1)
        await_images("new new new")

        # A cold start creates all pods, although none becomes ready alone.
        kubectl("delete statefulset/huntlog")
        kubectl("delete pods --all")
        apply(MANIFEST, "cold")
        await_images("cold cold cold")
        kubectl("apply --dry-run=server -f", DEPLOY / "kubernetes-restore.yaml")
