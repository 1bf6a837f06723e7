"""A players' site for one hunt. huntlog has all its state, so any number of copies can run.

    SITE_SECRET=practice flask --app client/python/examples/players run

This is an example to copy. docs/developing/python.md lists what a real site must add, such as
accounts.
"""

import hashlib
import os
import re
import secrets
import time
import tomllib
import unicodedata
from pathlib import Path

from flask import Flask, abort, flash, redirect, render_template, request, session, url_for
from flask.typing import ResponseReturnValue
from werkzeug import Response
from werkzeug.exceptions import HTTPException

import huntlog
from huntlog import events
from huntlog.v1.definition_pb2 import HuntState
from huntlog.v1.hunt_service_pb2 import PLAYER_STATUS_ACTIVE, Player

HUNT = os.environ.get("SITE_HUNT", "orchard")
TEXTS = Path(os.environ.get("SITE_TEXTS", Path(__file__).with_name("texts.toml")))
NAME_LENGTH_MAX = 30
# Emoji and some scripts need these invisible characters, which an id cannot have.
JOINERS = re.compile(r"[\u200c\u200d\ufe0e\ufe0f\U000e0020-\U000e007f]")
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
    raise SystemExit("Set SITE_SECRET to a long random text. It signs the teams' cookies.")

client = huntlog.Client()
app = Flask(__name__)
app.config.update(
    # With the hunt in the key, a cookie from a rehearsal is not valid in the real hunt.
    SECRET_KEY=f"{os.environ['SITE_SECRET']}/{HUNT}",
    SESSION_COOKIE_SAMESITE="Lax",
    SESSION_REFRESH_EACH_REQUEST=False,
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
    hunt = client.hunt(HUNT, public_view=True)
    team = find_team()
    return render_template(
        "clues.html" if team else "register.html",
        definition=hunt.definition,
        state=HuntState.Name(hunt.state).removeprefix("HUNT_STATE_").lower(),
        team=team,
        # An erased team keeps its status, but has no name.
        is_active=team and team.status == PLAYER_STATUS_ACTIVE and team.display_name,
        # Read for each page, so that a new clue needs no restart.
        texts=tomllib.loads(TEXTS.read_text(encoding="utf-8")),
        nonce=secrets.token_urlsafe(),
        now_ms=time.time() * 1000,
    )


@app.get("/scoreboard")
def scoreboard() -> str:
    board = client.scoreboard(HUNT, limit=10_000, public_view=True)
    return render_template("scoreboard.html", board=board)


@app.post("/register")
def register() -> Response:
    if "team" in session:
        return redirect_home("You have a team already.")
    name = " ".join(request.form["name"].split())
    if not 0 < len(name) <= NAME_LENGTH_MAX:
        return redirect_home(f"A name has 1 to {NAME_LENGTH_MAX} characters.")
    # The id follows from the name, so huntlog rejects a second team of that name.
    team = " ".join(unicodedata.normalize("NFKC", JOINERS.sub("", name)).casefold().split())
    # This nonce outlives the page: a browser that lost the response can still get its team.
    outcome = append_once(events.player_registered(HUNT, team, name), session.get("nonce", ""))
    if outcome.accepted:
        session["team"] = team
        session.permanent = True
    else:
        session["nonce"] = secrets.token_urlsafe()
    return report(outcome, "Your team is registered.")


@app.post("/guess")
def guess() -> Response:
    answer = request.form["answer"].strip()
    if not answer:
        return redirect_home("Type an answer first.")
    event = events.clue_attempted(HUNT, require_team(), request.form["clue"], answer)
    outcome = append_once(event, request.form["nonce"])
    return report(outcome, "Correct!" if outcome.has_effect("clue_solved") else "That is wrong.")


@app.post("/hint")
def hint() -> Response:
    event = events.hint_taken(HUNT, require_team(), request.form["clue"], request.form["hint"])
    return report(append_once(event, request.form["nonce"]), "The hint is below its clue.")


@app.errorhandler(HTTPException)
def show_http_error(error: HTTPException) -> ResponseReturnValue:
    page = render_template("error.html", message=error.description)
    return page, error.code or 500, error.get_headers()


@app.errorhandler(huntlog.Error)
def show_cluster_error(error: huntlog.Error) -> ResponseReturnValue:
    app.logger.warning("%s", error)
    if error.reason == "INVALID":
        message = "That text is too long, or has characters that are not allowed."
        return render_template("error.html", message=message), 400
    if error.reason == "NOT_FOUND":
        return render_template("error.html", message=f"There is no hunt {HUNT}."), 404
    # An append may have been applied. The page offers the same form again, and so the same key.
    return render_template("error.html", message="The hunt cannot be reached.", retry=True), 503


def find_team() -> Player | None:
    try:
        return client.player(HUNT, session["team"]) if "team" in session else None
    except huntlog.Error as error:
        if error.reason != "NOT_FOUND":
            raise
        del session["team"]  # The cookie is from an earlier practice cluster.
        return None


def require_team() -> str:
    if "team" not in session:
        abort(403, "Register a team first.")
    return str(session["team"])


def append_once(event: huntlog.Event, nonce: str) -> huntlog.Outcome:
    """Appends the event. A repeat from the same browser and page gets the first outcome."""
    # The event is part of the key, because a player can go back and send another answer.
    content = f"{session['csrf']}/{nonce}/".encode() + event.SerializeToString()
    (outcome,) = client.append(event, key=hashlib.sha256(content).hexdigest())
    return outcome


def report(outcome: huntlog.Outcome, if_accepted: str) -> Response:
    if outcome.rejection:
        return redirect_home(REJECTIONS.get(outcome.rejection, "You cannot do that now."))
    return redirect_home(if_accepted)


def redirect_home(message: str) -> Response:
    flash(message)
    return redirect(url_for("home"), 303)
