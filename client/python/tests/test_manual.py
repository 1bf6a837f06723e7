import json
import re
import socket
import tomllib
from http.client import HTTPConnection

from nodes import REPOSITORY, free_addresses, until


def test_version_is_the_workspace_s():
    workspace = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]
    project = tomllib.loads((REPOSITORY / "client/python/pyproject.toml").read_text())["project"]
    assert project["version"] == workspace["package"]["version"]


def test_the_game_server_and_the_handler(python, nodes, client, hunt, payloads):
    page = (REPOSITORY / "docs/developing/python.md").read_text()
    server, handler = re.findall(r"```py\n(.*?)```", page, re.DOTALL)
    assert server.count("\n") < 30 and handler.count("\n") < 30
    nodes.ctl("group", "create", "badges", "--effect", "clue_solved", "--ordering", "player")
    (address,) = free_addresses(1)
    host, port = address.split(":")
    python(server, port)
    handling = python(handler)

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def request(method, path, body=None):
        connection = HTTPConnection(address, timeout=30)
        connection.request(method, path, body)
        with connection.getresponse() as response:
            return json.load(response)

    until(is_listening)
    path = f"/{hunt}/ada/bollard"
    assert request("POST", path, "six") == {"solved": False, "rejection": None}
    assert request("POST", path, "Seven!") == {"solved": True, "rejection": None}
    assert request("POST", path, "seven") == {"solved": False, "rejection": "clue_solved"}
    assert request("GET", f"/{hunt}") == {"ada": 5}
    assert "NOT_FOUND" in request("GET", "/nowhere")["error"]
    until(lambda: payloads(hunt))
    handling.terminate()
    assert handling.wait(30) == 0
    assert payloads(hunt) == ["first to solve bollard"]
