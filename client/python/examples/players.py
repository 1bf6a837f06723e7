"""A players' site for one hunt. huntlog has all its state, so any number of copies can run.

    SITE_SECRET=practice flask --app client/python/examples/players run

This is an example to copy. docs/developing/python.md lists what a real site must add.
"""

import functools
import hmac
import itertools
import os
import re
import secrets
import time
from pathlib import Path
from urllib.parse import unquote

from flask import Flask, abort, redirect, render_template, request, session, url_for
from flask.typing import ResponseReturnValue
from texts import Texts
from views import Solution, View, fold
from werkzeug import Response
from werkzeug.exceptions import HTTPException

import huntlog
from huntlog import events
from huntlog.v1.definition_pb2 import HuntState
from huntlog.v1.hunt_service_pb2 import PLAYER_STATUS_ACTIVE, Player

HUNT = os.environ.get("SITE_HUNT", "orchard")
TEXTS = Texts(Path(os.environ.get("SITE_TEXTS", Path(__file__).with_name("texts.toml"))))
NAME_LENGTH_MAX = 30
# Controls and invisible characters, with which one name could pass for another.
INVISIBLE = re.compile(
    r"[\0-\x1f\x7f-\x9f\xad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f"
    r"\u202a-\u202e\u2060-\u206f\u2800\ufe00-\ufe0f\ufeff\ufff0-\ufffb\U00013441\U00013442"
    r"\U00016fe4\U0001bca0-\U0001bca3\U0001d159\U0001d173-\U0001d17a\U000e0000-\U000e0fff]"
)
REJECTIONS = {
    "attempts_exhausted": "You have no attempts left at this clue.",
    "clue_solved": "You have solved this clue already.",
    "hint_already_taken": "You have this hint already.",
    "hunt_full": "The hunt is full.",
    "hunt_not_running": "The hunt is not running, so that did not count.",
    "hunt_over": "The hunt is over, so that did not count.",
    "locked_out": "You have to wait, so that did not count.",
    "player_erased": "The organisers have erased that team.",
    "player_exists": "That name is taken.",
}

if not os.environ.get("SITE_SECRET"):
    raise SystemExit("Set SITE_SECRET to a long random text. It signs cookies and links.")

client = huntlog.Client()
app = Flask(__name__)
app.config.update(
    # With the hunt in the key, a cookie from a rehearsal is not valid in the real hunt.
    SECRET_KEY=f"{os.environ['SITE_SECRET']}/{HUNT}",
    SESSION_COOKIE_SAMESITE="Lax",
    SESSION_REFRESH_EACH_REQUEST=False,
    PERMANENT_SESSION_LIFETIME=365 * 24 * 3600,
    MAX_CONTENT_LENGTH=16 * 1024,
)


@app.before_request
def check_csrf_token() -> None:
    if request.method == "POST":
        sent, expected = request.form.get("csrf", ""), session.get("csrf", "")
        if not expected or not secrets.compare_digest(sent.encode(), expected.encode()):
            abort(403, "This form has expired, or your browser does not accept cookies.")


@app.after_request
def add_headers(response: Response) -> Response:
    response.headers["Content-Security-Policy"] = "default-src 'self'; frame-ancestors 'none'"
    response.headers.setdefault("Cache-Control", "no-store")
    return response


@app.get("/")
def home() -> str:
    session.setdefault("csrf", secrets.token_urlsafe())
    hunt = client.hunt(HUNT)
    state = HuntState.Name(hunt.state).removeprefix("HUNT_STATE_").lower()
    team, result = find_team(session.get("team")), session.pop("result", {})
    if not team:
        session.pop("team", None)  # The cookie can be from an earlier practice cluster.
    page = {"definition": hunt.definition, "state": state, "team": team, "result": result}
    # An erased team keeps its status, but has no name.
    if not (team and team.status == PLAYER_STATUS_ACTIVE and team.display_name):
        return render_template("clues.html" if team else "register.html", **page)
    just_solved = [it for it in team.solved_clues if it == result.get("clue")]
    shown = [*just_solved, *(team.open_clues if state == "running" else []), *team.solved_clues]
    clues = {it.id: it for it in hunt.definition.clues}
    return render_template(
        "clues.html",
        **page,
        clues={it: clues[it] for it in shown if it in clues},
        progress={it.clue: it for it in team.progress},
        texts=TEXTS.read(),
        announcements=view_of_hunt().update().announcements,
        guesses=view_of_team(team.id).update().guesses,
        link=url_for("join", _external=True, _anchor=f"{team.id}.{sign('link', team.id)}"),
        now_ms=time.time() * 1000,
    )


@app.get("/scoreboard")
def scoreboard() -> str:
    if not 0 <= (skip := request.args.get("skip", 0, type=int)) < 2**32:
        abort(404)
    board = client.scoreboard(HUNT, skip=skip, public_view=True)
    team = find_team(session.get("team"))
    own_id = team.public_id if team else None
    end = skip + len(board.rows)
    return render_template("scoreboard.html", board=board, end=end, own_id=own_id)


@app.route("/join", methods=["GET", "POST"])
def join() -> ResponseReturnValue:
    session.setdefault("csrf", secrets.token_urlsafe())
    if request.method != "POST":
        return render_template("join.html")
    team, _, signature = unquote(request.form["link"].strip().partition("#")[2]).rpartition(".")
    if not secrets.compare_digest(signature.encode(), sign("link", team).encode()):
        abort(403, "That link is not valid. Ask your team for the whole link.")
    if not ((found := find_team(team)) and found.display_name):
        return redirect_home("That team is gone.")
    session["team"], session.permanent = team, True
    return redirect_home("You have joined your team.")


@app.post("/register")
def register() -> Response:
    if "team" in session:
        return redirect_home("You have a team already.")
    name = " ".join(request.form["name"].split())
    if not 0 < len(name) <= NAME_LENGTH_MAX:
        return redirect_home(f"A name has 1 to {NAME_LENGTH_MAX} characters.")
    if not (folded := fold(name)) or INVISIBLE.search(folded):
        return redirect_home("That name has characters that are not allowed.")
    # Ids are public, and outlast an erasure. A keyed hash hides the name, and still lets huntlog
    # reject a second team of that name. The view adds the names that organisers have given.
    team, names = sign("id", folded)[:16], view_of_hunt().update().names.copy()
    if team not in names and folded in names.values():
        return redirect_home(REJECTIONS["player_exists"])
    # A browser that lost the response gets its team by sending the same event again.
    if (found := find_team(team)) and fold(found.display_name) == folded:
        name = found.display_name
    outcome = append_once(events.player_registered(HUNT, team, name))
    if outcome.accepted:
        session["team"], session.permanent = team, True
    elif outcome.rejection == "player_erased":  # A visitor must not learn who was erased.
        return redirect_home(REJECTIONS["player_exists"])
    return report(outcome, "Your team is registered. Save its link for other phones, below.")


@app.post("/guess")
def guess() -> Response:
    answer = request.form["answer"].strip()
    if not answer:
        return redirect_home("Type an answer first.")
    team, clue = require_team(), request.form["clue"]
    quoted = answer if len(answer) <= 60 else f"{answer[:60]}…"  # It has to fit into the cookie.
    if not (outcome := guess_once(team, clue, answer)):
        return redirect_home(f"✗ “{quoted}” is wrong. Your team has tried it already.", "wrong")
    if outcome.has_effect("clue_solved"):
        return report(outcome, f"✓ Correct! “{quoted}” solves it.", "right")
    return report(outcome, f"✗ “{quoted}” is wrong.", "wrong")


@app.post("/hint")
def hint() -> Response:
    team, clue = require_team(), request.form["clue"]
    for it in client.player(HUNT, team).progress:
        # huntlog would sell the hint. Another phone can have used the last attempt.
        if it.clue == clue and it.HasField("attempts_left") and not it.attempts_left:
            return redirect_home(REJECTIONS["attempts_exhausted"])
    event = events.hint_taken(HUNT, team, clue, request.form["hint"])
    return report(append_once(event), "Your hint is below.")


@app.errorhandler(HTTPException)
def show_http_error(error: HTTPException) -> ResponseReturnValue:
    page = render_template("error.html", message=error.description)
    return page, error.code or 500, error.get_headers()


@app.errorhandler(huntlog.Error)
def show_cluster_error(error: huntlog.Error) -> ResponseReturnValue:
    global client
    app.logger.warning("%s", error)
    if error.reason == "WRONG_CLUSTER":  # A practice cluster has been created again.
        outdated, client = client, huntlog.Client()
        outdated.close()
    # Other requests then find their client closed. Retention can also overtake a view.
    if error.reason in ("WRONG_CLUSTER", "CLOSED", "OUT_OF_RANGE"):
        view_of_hunt.cache_clear()
        view_of_team.cache_clear()
        return redirect(request.path, 307)
    if error.reason == "INVALID":
        message = "That text is too long, or has characters that are not allowed."
        return render_template("error.html", message=message), 400
    if error.reason == "NOT_FOUND":
        return render_template("error.html", message=f"There is no hunt {HUNT}."), 404
    # An append may have been applied. The page offers the same form again, and so the same key.
    return render_template("error.html", message="The hunt cannot be reached.", retry=True), 503


@functools.cache
def view_of_hunt() -> View:
    kinds = ["announced", "player_registered", "player_renamed", "player_erased"]
    kinds += ["hunt_created", "definition_replaced", "definition_amended", "answers_changed"]
    return View(client, hunts=HUNT, kinds=kinds)


@functools.lru_cache(maxsize=10_000)
def view_of_team(team: str) -> View:
    return View(client, hunts=HUNT, players=team, kinds="clue_attempted")


def sign(purpose: str, text: str) -> str:
    key = app.config["SECRET_KEY"].encode()
    return hmac.new(key, f"{purpose}/{text}".encode(), "sha256").hexdigest()[:32]


def find_team(team: str | None) -> Player | None:
    try:
        return client.player(HUNT, team) if team else None
    except huntlog.Error as error:
        if error.reason != "NOT_FOUND":
            raise
        return None


def require_team() -> str:
    if "team" not in session:
        abort(403, "Register a team first.")
    return str(session["team"])


def guess_once(team: str, clue: str, answer: str) -> huntlog.Outcome | None:
    """Appends a guess, or returns None if this text was wrong and the clue's answers are the same.

    Only huntlog knows which other texts are the same answer, so each of them is a new guess.
    """
    event = events.clue_attempted(HUNT, team, clue, answer)
    for turn in itertools.count():
        since = view_of_hunt().update().solutions.get(clue, Solution()).since
        guesses = view_of_team(team).update().guesses.get(clue, [])
        if any(it.answer == answer and it.is_wrong and it.revision > since for it in guesses):
            break
        # All phones of the team derive this key, so only one of two simultaneous guesses counts.
        (outcome,) = client.append(event, key=derive_key(team, clue, answer, since, turn))
        if not outcome.duplicate or still_holds(outcome, team, clue):
            return outcome
    return None


def still_holds(earlier: huntlog.Outcome, team: str, clue: str) -> bool:
    if earlier.has_effect("clue_solved"):  # The organisers can revoke a solve.
        return clue in client.player(HUNT, team).solved_clues
    return earlier.accepted


def append_once(event: huntlog.Event) -> huntlog.Outcome:
    """Appends the event, unless it has been accepted from this browser before."""
    # A key also remembers a rejection, whose cause may have passed. The next turn has another key.
    for turn in itertools.count():
        key = derive_key(session["csrf"], event.SerializeToString(), turn)
        (outcome,) = client.append(event, key=key)
        if outcome.accepted or not outcome.duplicate:
            break
    return outcome


def derive_key(*parts: object) -> str:
    """Returns an idempotency key. It is signed, so that nobody can test a guess against it."""
    return sign("key", ascii((HUNT, *parts)))


def report(outcome: huntlog.Outcome, if_accepted: str, style: str = "") -> Response:
    if outcome.rejection:
        return redirect_home(REJECTIONS.get(outcome.rejection, "You cannot do that now."))
    return redirect_home(if_accepted, style)


def redirect_home(message: str, style: str = "") -> Response:
    """Shows the message at the form's clue, or else at the top."""
    clue, name = request.form.get("clue"), request.form.get("name", "")[:100]
    session["result"] = {"message": message, "style": style, "clue": clue, "name": name}
    return redirect(url_for("home", _anchor="result"), 303)
