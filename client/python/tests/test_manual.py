"""Runs the programs of the manual, the slow tests under real servers."""

import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import tomllib
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.cookiejar import CookieJar
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

import pytest
from nodes import REPOSITORY, free_addresses, until
from pages import EXAMPLES, hidden_fields, scores

import huntlog
from huntlog import events

PAGE = (REPOSITORY / "docs/developing/python.md").read_text()
POSITIONS, HANDLER = re.findall(r"```py\n(.*?)```", PAGE, re.DOTALL)
EVENT_LOG = (REPOSITORY / "docs/developing/event-log.md").read_text()
BANK, FIRST_TRANSFER, PROJECTION = re.findall(r"```py\n(.*?)```", EVENT_LOG, re.DOTALL)


def test_version_is_the_workspace_s():
    workspace = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]
    project = tomllib.loads((REPOSITORY / "client/python/pyproject.toml").read_text())["project"]
    assert project["version"] == huntlog.__version__ == workspace["package"]["version"]


def test_the_handler_awards_a_badge(python, nodes, client, hunt, payloads):
    assert HANDLER.count("\n") < 30
    nodes.ctl("group", "create", "badges", "--effect", "clue_solved", "--ordering", "player")
    handling = python(HANDLER)
    client.producer().append(events.clue_attempted(hunt, "ada", "bollard", "seven"))
    until(lambda: payloads(hunt))
    handling.terminate()
    assert handling.wait(30) == 0
    assert payloads(hunt) == ["first to solve bollard"]


def test_the_projection_counts_each_event_once_through_kills(python, nodes, client, tmp_path):
    for _ in range(2):
        assert python(BANK + FIRST_TRANSFER).communicate(timeout=30)[0] == "True\n"

    def stored(selection):
        with closing(sqlite3.connect(tmp_path / "balances.db")) as db:
            return db.execute(f"SELECT {selection}").fetchone()[0]

    def balance():
        with suppress(sqlite3.Error):
            return stored("total(cents) FROM balances")
        return 0

    for kill in range(1, 5):
        client.producer().append(*[events.custom("account-ada", "booking", '{"cents": 1}')] * 200)
        before, projecting = balance(), python(PROJECTION, cwd=tmp_path)
        until(lambda before=before: balance() > before)
        projecting.kill()
        projecting.wait()
        if kill == 2:
            nodes.kill(nodes.leaders()[0])

    # An erasure and a deletion empty payloads that the projection has not read yet.
    for account in "account-erased", "account-deleted":
        booking = events.custom(account, "booking", '{"cents": 7}', player="cy")
        client.producer().append(events.hunt_created(account, {"no_clues": True}), booking)
    client.erase_player("account-erased", "cy")
    client.delete_hunt("account-deleted")
    python(PROJECTION, cwd=tmp_path)
    client.producer().append(events.custom("account-ada", "booking", '{"cents": 10000}'))
    until(lambda: balance() > 10_000)
    assert balance() == 11_800

    # The stored cursor passes other events, so that their deletion does not concern it.
    client.producer().append(events.custom("account-ada", "note"))
    until(lambda: not list(client.read("account-ada", start=stored("cursor FROM progress"))))


@pytest.fixture
def serve(python, tmp_path, hunt, monkeypatch):
    """Starts a server with the manual's files. Returns its process, and a way to send requests."""
    monkeypatch.setenv("SITE_SECRET", "test")
    monkeypatch.setenv("SITE_HUNT", hunt)
    shutil.copytree(EXAMPLES, tmp_path, dirs_exist_ok=True)
    (tmp_path / "positions.py").write_text(POSITIONS)
    (address,), started = free_addresses(1), []
    host, port = address.split(":")

    def is_listening():
        with socket.socket() as probe:
            return probe.connect_ex((host, int(port))) == 0

    def request(path, form=None, cookies=None):
        """Sends a GET, or a POST if there is a form, and follows redirects."""
        opener = build_opener(ProxyHandler({}), HTTPCookieProcessor(cookies))
        body = None if form is None else urlencode(form).encode()
        try:
            response = opener.open(f"http://{address}{path}", body, timeout=60)
        except HTTPError as error:
            response = error
        with response:
            return response.status, response.read().decode()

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
    server, request = serve(f"{command} players:app")
    cookies = {player: CookieJar() for player in [*players, "late"]}

    def load(player, path, form=None):
        def attempt():
            status, page = request(path, form, cookies[player])
            assert status in (200, 503)
            return status == 200 and page

        return until(attempt, 120)

    def register(player):
        form = hidden_fields(load(player, "/")) | {"name": player}
        return hidden_fields(load(player, "/register", form))

    def answer(player):
        # The rules would accept a wrong answer twice, so only its key makes it count once.
        load(player, "/guess", forms[player] | {"answer": "six"})
        return load(player, "/guess", forms[player] | {"answer": "seven"})

    with ThreadPoolExecutor(8) as pool:
        forms = dict(zip(cookies, pool.map(register, cookies), strict=True))
        leader = nodes.leaders()[0]
        pages = pool.map(answer, sorted(2 * players))
        first = next(pages)
        nodes.kill(leader)
        assert all("Solved: 1" in page and "already" not in page for page in [first, *pages])
    assert len(list(client.read(hunt, kinds="clue_attempted"))) == 240

    client.producer().append(events.event(hunt, "scoreboard_frozen"))
    assert "Correct!" in answer("late")
    frozen = dict.fromkeys(players, 5) | {"Unnamed team": 0, "late": 0}
    assert scores(load("late", "/scoreboard") + load("late", "/scoreboard?skip=100")) == frozen
    server.terminate()
    assert server.wait(30) in (0, -signal.SIGTERM)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["", "--preload"])
def test_under_gevent_each_call_fails_and_names_the_cause(serve, flags, capfd):
    _, request = serve(f"gunicorn --worker-class gevent {flags} players:app")
    for path in ("/", "/scoreboard"):
        assert request(path)[0] == 503
        log = capfd.readouterr().err
        assert "GREEN_THREADS" in log and "gevent has patched" in log


@pytest.mark.slow
def test_shutdown_of_uvicorn_flushes_submitted_events(serve, nodes, hunt, payloads):
    server, request = serve("uvicorn positions:app")
    request(f"/{hunt}/ada?at=0", {})
    nodes.signal(signal.SIGSTOP, *nodes.processes)
    for n in range(1, 20):
        assert request(f"/{hunt}/ada?at={n}", {})[0] == 202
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
