"""Runs the programs of the manual, the slow tests under real servers."""

import io
import json
import re
import signal
import socket
import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import quote

import pytest
from nodes import REPOSITORY, free_addresses, until

import huntlog
from huntlog import events

PAGE = (REPOSITORY / "docs/developing/python.md").read_text()
SERVER, POSITIONS, HANDLER = re.findall(r"```py\n(.*?)```", PAGE, re.DOTALL)


def test_version_is_the_workspace_s():
    workspace = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]
    project = tomllib.loads((REPOSITORY / "client/python/pyproject.toml").read_text())["project"]
    assert project["version"] == huntlog.__version__ == workspace["package"]["version"]


def test_the_game_server_and_the_handler(python, nodes, client, hunt, payloads, monkeypatch):
    assert SERVER.count("\n") < 30 and HANDLER.count("\n") < 30
    nodes.ctl("group", "create", "badges", "--effect", "clue_solved", "--ordering", "player")
    handling, server = python(HANDLER), {}
    monkeypatch.setenv("HUNTLOG_ENDPOINTS", nodes.endpoints)
    exec(SERVER, server)

    def request(method, path, body="", key=None):
        request = {"REQUEST_METHOD": method, "PATH_INFO": path, "CONTENT_LENGTH": len(body)}
        request["wsgi.input"] = io.BytesIO(body.encode())
        request |= {"HTTP_IDEMPOTENCY_KEY": key} if key else {}
        return json.loads(*server["application"](request, lambda *_: None))

    with server["client"]:
        path = f"/{hunt}/ada/bollard"
        assert request("POST", path, "six", "a") == {"solved": False, "rejection": None}
        assert request("POST", path, "seven", "a") == {"error": "KEY_REUSED"}
        assert "Idempotency-Key" in request("POST", path, "seven")["error"]
        for _ in range(2):
            assert request("POST", path, "Seven!", "b") == {"solved": True, "rejection": None}
        assert request("POST", path, "seven", "c") == {"solved": False, "rejection": "clue_solved"}
        assert request("GET", f"/{hunt}") == {"ada": 5}
        assert request("GET", "/nowhere") == {"error": "NOT_FOUND"}
    until(lambda: payloads(hunt))
    handling.terminate()
    assert handling.wait(30) == 0
    assert payloads(hunt) == ["first to solve bollard"]


@pytest.fixture
def serve(python, tmp_path):
    """Starts a server with the manual's files. Returns its process, and a way to send requests."""
    (tmp_path / "server.py").write_text(SERVER)
    (tmp_path / "positions.py").write_text(POSITIONS)
    (address,), started = free_addresses(1), []
    host, port = address.split(":")

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def request(method, path, body=None, key=""):
        with closing(HTTPConnection(address, timeout=30)) as connection:
            connection.request(method, quote(path, "/?="), body, {"Idempotency-Key": key})
            response = connection.getresponse()
            return response.status, json.load(response)

    def serve(command):
        program, *arguments = command.split()
        gunicorn = ["--bind", address, "--no-control-socket"]
        arguments += gunicorn if program == "gunicorn" else ["--port", port]
        code = f"import runpy; runpy.run_module({program!r}, run_name='__main__', alter_sys=True)"
        started.append(python(code, *arguments, cwd=tmp_path, stdout=subprocess.DEVNULL))
        until(is_listening)
        return started[-1], request

    yield serve
    for process in started:
        process.terminate()  # Unlike SIGKILL, this ends its workers too.
        process.wait(60)


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "gunicorn --workers 2",
        "gunicorn --workers 2 --preload",
        "gunicorn --workers 2 --threads 8 --preload",
        "uvicorn --interface wsgi",
    ],
)
def test_repeated_posts_count_once_while_the_leader_dies(serve, nodes, client, hunt, command):
    players = ["zoë", *(f"player-{n}" for n in range(119))]
    client.producer().append(*(events.player_registered(hunt, it) for it in players))
    server, request = serve(f"{command} server:application")

    def answer(player):
        while (response := request("POST", f"/{hunt}/{player}/bollard", "seven", "k"))[0] == 503:
            assert response[1]["error"] == "DEADLINE"
        return response

    with ThreadPoolExecutor(8) as pool:
        responses = pool.map(answer, sorted(2 * players))
        first, leader = next(responses), nodes.leaders()[0]
        nodes.kill(leader)
        assert [first, *responses] == 240 * [(200, {"solved": True, "rejection": None})]
    assert len(list(client.read(hunt, kinds="clue_attempted"))) == 120

    client.producer().append(events.event(hunt, "scoreboard_frozen"))
    assert answer("ada")[1]["solved"]
    assert request("GET", f"/{hunt}") == (200, dict.fromkeys(players, 5) | {"ada": 0})
    server.terminate()
    assert server.wait(30) in (0, -signal.SIGTERM)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["", "--preload"])
def test_under_gevent_each_call_fails_and_names_the_cause(serve, hunt, flags, capfd):
    _, request = serve(f"gunicorn --worker-class gevent {flags} server:application")
    for method, path in [("GET", f"/{hunt}"), ("POST", f"/{hunt}/ada/bollard")]:
        assert request(method, path) == (503, {"error": "GREEN_THREADS"})
    assert "gevent has patched" in capfd.readouterr().err


@pytest.mark.slow
def test_shutdown_of_uvicorn_flushes_submitted_events(serve, nodes, hunt, payloads):
    server, request = serve("uvicorn positions:app")
    request("POST", f"/{hunt}/ada?at=0")
    nodes.signal(signal.SIGSTOP, *nodes.processes)
    for n in range(1, 20):
        assert request("POST", f"/{hunt}/ada?at={n}")[0] == 202
    server.terminate()
    with pytest.raises(subprocess.TimeoutExpired):
        server.wait(1)
    nodes.heal()
    server.wait(30)
    assert payloads(hunt) == [str(n) for n in range(20)]


@pytest.mark.slow
def test_calls_work_with_the_manuals_fake_clock(python, hunt):
    (frozen,) = re.findall(r"`(freeze_time\(.*?\))`", PAGE)
    call = f"huntlog.Client().producer().append(huntlog.events.hunt_finished({hunt!r}))"
    code = f"import huntlog\nfrom freezegun import freeze_time\nwith {frozen}: {call}"
    assert python(code).wait(30) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("select", "reason"), [(True, "GREEN_THREADS"), (False, "NOT_FOUND")])
def test_gevent_with_real_threads_works_unless_it_patches_select(python, select, reason):
    code = f"""
from gevent import monkey
monkey.patch_all(thread=False, select={select})
import huntlog
with huntlog.Client() as client:
    client.hunt("nowhere")
"""
    assert reason in python(code, stderr=subprocess.PIPE).communicate(timeout=30)[1]
