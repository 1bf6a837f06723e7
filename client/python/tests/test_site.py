"""The players' site in examples/, through Flask's test client, with the tutorial's hunt."""

import base64
import contextvars
import importlib
import itertools
import json
import re
import runpy
import shutil
import time
import tomllib

import pytest
from nodes import REPOSITORY, Nodes, free_addresses
from pages import EXAMPLES, hidden_fields, scores

import huntlog
from huntlog import events

ORCHARD = tomllib.loads((REPOSITORY / "docs/organising/orchard.toml").read_text())
TEXTS = tomllib.loads((EXAMPLES / "texts.toml").read_text())
_numbers = itertools.count()


class Browser:
    def __init__(self, app):
        self.http = app.test_client()

    @property
    def team(self):
        with self.http.session_transaction() as session:
            return session["team"]

    def get(self, path="/"):
        response = self.http.get(path)
        assert response.status_code == 200
        return response.text

    def form(self, **fields):
        """Loads the home page, and fills in its form."""
        return hidden_fields(self.get()) | fields

    def post(self, path, form, status=200):
        response = self.http.post(path, data=form, follow_redirects=True)
        assert response.status_code == status
        return response.text

    def link(self):
        (link,) = re.findall(r'value="(http://localhost/join#.*?)"', self.get())
        return link

    def join(self, link):
        return self.post("/join", self.form(link=link))

    def register(self, name):
        return self.post("/register", self.form(name=name))

    def guess(self, clue, answer):
        return self.post("/guess", self.form(clue=clue, answer=answer))


@pytest.fixture(scope="module")
def module(cluster):
    cluster.heal()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SITE_SECRET", "test")
        patch.setenv("HUNTLOG_ENDPOINTS", cluster.endpoints)
        patch.syspath_prepend(EXAMPLES)
        players = importlib.import_module("players")
        with players.client:
            yield players


@pytest.fixture
def site(module, monkeypatch):
    """The site's module, with a new hunt that is open."""
    hunt = f"site-{next(_numbers)}"
    monkeypatch.setattr(module, "HUNT", hunt)
    module.view_of_hunt.cache_clear()
    module.view_of_team.cache_clear()
    module.client.append(events.hunt_created(hunt, ORCHARD), events.hunt_opened(hunt), key=hunt)
    return module


@pytest.fixture
def owls(site):
    """The browser of a team in a running hunt."""
    organise(site, "hunt_started")
    browser = Browser(site.app)
    browser.register("Owls")
    return browser


def organise(site, kind, player="", **fields):
    event = events.event(site.HUNT, kind, player, **fields)
    (outcome,) = site.client.append(event, key=f"site-{next(_numbers)}")
    assert outcome.accepted


def attempts(site):
    return sum(clue.attempts for clue in site.client.hunt(site.HUNT).clues)


def revealed(page):
    """Returns the ids of the clues and hints whose title or text is anywhere in the page."""
    texts = [(clue["id"], clue["title"]) for clue in ORCHARD["clues"]]
    for clue, entry in TEXTS.items():
        texts += [(clue, entry["text"]), *entry.get("hints", {}).items()]
    return {name for name, text in texts if text in page}


def test_only_open_clues_and_taken_hints_are_shown(site):
    owls, foxes = Browser(site.app), Browser(site.app)
    page = owls.register("Owls")
    assert "has not started" in page and not revealed(page)
    organise(site, "hunt_started")
    assert not revealed(foxes.get())
    assert revealed(foxes.register("Foxes")) == {"gate"}
    assert revealed(owls.guess("hive", "bees")) == {"gate"}
    assert revealed(owls.post("/hint", owls.form(clue="hive", hint="nudge"))) == {"gate"}
    assert revealed(owls.guess("gate", "five")) == {"gate", "hive", "shed"}
    page = owls.post("/hint", owls.form(clue="hive", hint="nudge"))
    assert revealed(page) == {"gate", "hive", "shed", "nudge"}
    assert revealed(foxes.guess("gate", "5")) == {"gate", "hive", "shed"}
    assert scores(owls.get("/scoreboard")) == {"Foxes": 10, "Owls": 8}


def test_missing_texts_leave_the_title_and_sell_no_hint(site, owls, tmp_path, monkeypatch):
    assert "Take hint" in owls.guess("gate", "5")
    (file := tmp_path / "texts.toml").touch()
    monkeypatch.setattr(site, "TEXTS", site.Texts(file))
    page = owls.get()
    assert revealed(page) == {"gate", "hive", "shed"} and "Take hint" not in page


def test_post_needs_the_browsers_own_csrf_token(site, owls):
    form = owls.form(name="Foxes", answer="5", hint="nudge")
    for path in ("/register", "/guess", "/hint"):
        for token in (None, "", "ë", Browser(site.app).form()["csrf"]):
            owls.post(path, form | {"csrf": token}, 403)
        Browser(site.app).post(path, form | {"csrf": ""}, 403)
    assert attempts(site) == 0
    assert "Correct!" in owls.post("/guess", form)


def test_forged_cookie_has_no_team(site, owls):
    forger = Browser(site.app)
    form = forger.form(clue="gate", answer="5")
    assert "Register a team first" in forger.post("/guess", form, 403)
    _, *signature = forger.http.get_cookie("session").value.rsplit(".", 2)
    content = json.dumps({"csrf": form["csrf"], "team": owls.team}).encode()
    payload = base64.urlsafe_b64encode(content).decode().rstrip("=")
    forger.http.set_cookie("session", ".".join([payload, *signature]))
    forger.post("/guess", form, 403)
    assert "Team name" in forger.get()


def test_cookie_is_not_valid_in_another_hunt(site, owls, monkeypatch):
    # The module's key was made for the default hunt, and this copy's is made for the test's.
    monkeypatch.setenv("SITE_HUNT", site.HUNT)
    other = runpy.run_path(site.__file__)
    with other["client"]:
        browser = Browser(other["app"])
        browser.http.set_cookie("session", owls.http.get_cookie("session").value)
        assert "Team name" in browser.get()


def test_site_needs_a_secret(module, monkeypatch):
    monkeypatch.setenv("SITE_SECRET", "")
    with pytest.raises(SystemExit, match="SITE_SECRET"):
        runpy.run_path(module.__file__)


def test_repeated_post_counts_once(site, owls):
    form = owls.form(answer="four")
    for _ in range(2):
        assert "is wrong" in owls.post("/guess", form)
    assert attempts(site) == 1
    # Another answer from the old page counts.
    for _ in range(2):
        assert "Correct!" in owls.post("/guess", form | {"answer": "five"})
    assert attempts(site) == 2


def test_wrong_answer_uses_one_attempt_for_all_phones(site, owls):
    phone = Browser(site.app)
    phone.join(owls.link())
    assert "tried" not in owls.guess("gate", "twenty one")
    assert "tried it already" in phone.guess("gate", " twenty one ")
    assert attempts(site) == 1
    phone.guess("gate", "5")
    assert "Correct!" in owls.guess("gate", "5")
    assert "solved this clue" in owls.guess("gate", "five")
    assert "tried" not in owls.guess("hive", "r-42")
    form = phone.form(clue="shed", answer="r-42")
    owls.guess("shed", "r-42")
    page = card(phone.post("/guess", form), "padlock")
    assert "tried it already" in page and "Attempts left: 1" in page
    assert "Correct!" in phone.guess("shed", "R-42")


@pytest.mark.parametrize("kind", ["answers_changed", "definition_amended"])
def test_wrong_answer_counts_again_after_a_correction(site, owls, kind):
    owls.guess("gate", "four")
    gate, *others = ORCHARD["clues"]
    if kind == "answers_changed":
        organise(site, kind, clue="gate", add=["four"])
    else:
        organise(
            site, kind, definition=ORCHARD | {"clues": [gate | {"answers": ["four"]}, *others]}
        )
    assert "Correct!" in owls.guess("gate", "four")


def amend(site, clue, **changes):
    clues = [it | changes if it["id"] == clue else it for it in ORCHARD["clues"]]
    organise(site, "definition_amended", definition=ORCHARD | {"clues": clues})


def test_wrong_answer_stays_tried_after_other_corrections(site, owls):
    owls.guess("gate", "5")
    organise(site, "answers_changed", clue="shed", add=["R-43"], remove=["R-42"])
    owls.guess("shed", "R-41")
    organise(site, "answers_changed", clue="hive", add=["wasps"])
    assert "tried it already" in owls.guess("shed", "R-41")
    amend(site, "shed", answers=["R-43"], title="The padlock's code")
    assert "tried it already" in owls.guess("shed", "R-41")
    assert "Correct!" in owls.guess("shed", "R-43")


def test_wrong_answer_counts_again_if_an_amendment_restores_it(site, owls):
    organise(site, "answers_changed", clue="gate", remove=["five"])
    assert "is wrong" in owls.guess("gate", "five")
    amend(site, "gate")
    assert "Correct!" in owls.guess("gate", "five")


def test_wrong_answer_counts_again_if_matching_changes(site, owls):
    amend(site, "gate", answers=["FIVE"], match="exact")
    assert "is wrong" in owls.guess("gate", "five")
    amend(site, "gate", answers=["FIVE"])
    assert "Correct!" in owls.guess("gate", "five")


def test_right_answer_counts_again_after_a_revocation(site, owls):
    owls.guess("gate", "5")
    organise(site, "clue_revoked", owls.team, clue="gate")
    assert "✓ Solved" in owls.guess("gate", "5")


@pytest.mark.parametrize("is_after_rejection", [False, True])
@pytest.mark.parametrize(("other", "used"), [("four", 1), ("Four!", 2), ("six", 2)])
def test_simultaneous_guesses_count_once_if_equal(
    site, owls, monkeypatch, other, used, is_after_rejection
):
    phone, append = Browser(site.app), site.client.append
    phone.join(owls.link())
    if is_after_rejection:
        form = owls.form(answer="four")
        organise(site, "hunt_paused")
        assert "did not count" in owls.post("/guess", form)
        organise(site, "hunt_resumed")

    def append_after_the_other_phone(*events, key):
        monkeypatch.setattr(site.client, "append", append)
        assert "is wrong" in contextvars.Context().run(phone.guess, "gate", other)
        return append(*events, key=key)

    monkeypatch.setattr(site.client, "append", append_after_the_other_phone)
    assert "is wrong" in owls.guess("gate", "four")
    assert attempts(site) == used


def test_signs_and_symbols_make_a_new_guess(site, owls):
    answers = ["7", "-7", "1.2", "12", "1/2", "C", "C#", "C++", "x -7", "x-7", "A-", "A"]
    for answer in answers:
        assert "tried" not in owls.guess("gate", answer)
    assert attempts(site) == len(answers)


def test_no_hint_is_sold_without_attempts(site, owls):
    amend(site, "hive", max_attempts=1)
    owls.guess("gate", "5")
    form = owls.form(clue="hive", hint="giveaway")
    owls.post("/hint", form | {"hint": "nudge"})
    page = owls.guess("hive", "wasps")
    assert "Take hint" not in page and "nudge" in revealed(page)
    assert "no attempts left" in owls.post("/hint", form)
    assert scores(owls.get("/scoreboard")) == {"Owls": 8}
    organise(site, "attempts_granted", owls.team, clue="hive", extra=1)
    assert "giveaway" in revealed(owls.post("/hint", form))


def test_link_of_a_team_that_is_gone_keeps_the_present_team(site, owls):
    foxes, team = Browser(site.app), owls.team
    foxes.register("Foxes")
    erased = foxes.link()
    organise(site, "player_erased", foxes.team)
    for link in (erased, f"#nobody.{site.sign('link', 'nobody')}"):
        assert "team is gone" in owls.join(link)
        assert owls.team == team


@pytest.mark.parametrize("retyped", [["lost"], ["Owls", "Lost"]])
def test_registration_survives_a_lost_response_and_other_names(site, owls, retyped):
    browser = Browser(site.app)
    form, cookie = browser.form(name="Lost"), browser.http.get_cookie("session").value
    browser.post("/register", form)
    browser.http.set_cookie("session", cookie)
    *_, page = map(browser.register, retyped)
    assert "is registered" in page and "<bdi>Lost</bdi>" in page


def test_refused_name_stays_in_the_form(site, owls):
    for name in ("OWLS", "x" * 31, "Owls\u200b"):
        assert f'name="name" value="{name}"' in Browser(site.app).register(name)


def test_registration_survives_a_lost_response(site):
    browser = Browser(site.app)
    form, cookie = browser.form(name="Owls"), browser.http.get_cookie("session").value
    browser.post("/register", form)
    browser.http.set_cookie("session", cookie)
    assert "is registered" in browser.register("Owls")
    assert "a team already" in browser.post("/register", form | {"name": "Foxes"})
    assert scores(browser.get("/scoreboard")) == {"Owls": 0}


def test_rejected_registration_can_succeed_later(site, owls):
    organise(site, "definition_amended", definition=ORCHARD | {"max_players": 1})
    foxes = Browser(site.app)
    assert "is full" in foxes.register("Foxes")
    organise(site, "player_disqualified", owls.team)
    assert "is registered" in foxes.register("Foxes")


def test_names_are_text_and_unique(site):
    for name, shown in [("<b>", "&lt;b&gt;"), ("Zoë", "Zoë")]:
        browser = Browser(site.app)
        for page in (browser.register(name), browser.get("/scoreboard")):
            assert f"<bdi>{shown}</bdi>" in page and "<b>" not in page
    for name in ("Zoë", " ZOË ", "Zoe\u0308"):
        page = Browser(site.app).register(name)
        assert "name is taken" in page and "Team name" in page
    organise(site, "hunt_started")
    assert "Correct!" in browser.guess("gate", "5")


def test_names_can_have_joiners_but_not_differ_only_in_them(site, owls):
    for name in ("\u2764\ufe0f", "\U0001f3f4\u200d\u2620\ufe0f", "\u06cc\u200c\u0631", "\xb4Tis"):
        assert f"<bdi>{name}</bdi>" in Browser(site.app).register(name)
    for name in ("Ow\u200dls", "Owls \ufe0f"):
        assert "name is taken" in Browser(site.app).register(name)


def test_no_character_that_the_node_calls_invisible_makes_a_new_name(module):
    source = (REPOSITORY / "node/machine/src/id.rs").read_text()
    codes = re.findall(r"'\\u\{(\w+)\}'", source)
    names = {module.fold(f"Owls{chr(int(it, 16))}") for it in codes}
    assert {it for it in names if not module.INVISIBLE.search(it)} == {"owls"}


def test_bad_input_changes_nothing(site, owls):
    revision, visitor = site.client.hunt(site.HUNT).revision, Browser(site.app)
    for name in (" ", "x" * 31):
        assert "1 to 30 characters" in visitor.register(name)
    for name in ("a\0b", "Owls\u200b", "\u200d"):
        assert "not allowed" in visitor.register(name)
    visitor.post("/register", visitor.form(), 400)
    assert "Type an answer" in owls.guess("gate", " ")
    assert "cannot do that" in owls.guess("nowhere", "5")
    form = owls.form(answer="5")
    for change in ({"answer": None}, {"answer": "x" * 5000}, {"clue": ""}):
        owls.post("/guess", form | change, 400)
    owls.post("/guess", form | {"answer": "x" * 20_000}, 413)
    assert site.client.hunt(site.HUNT).revision == revision


def test_lockout_shows_the_wait(site, owls):
    organise(site, "clue_released", clue="press")
    for answer in ("oil", "wine"):
        assert "Too many" not in owls.guess("press", answer)
    (wait,) = re.findall(r"Wait (\d+) s", owls.guess("press", "news"))
    assert 0 < int(wait) <= 60
    assert "have to wait" in owls.guess("press", "cider")
    organise(site, "attempts_granted", owls.team, clue="press")
    assert "Correct!" in owls.guess("press", "cider")


def test_last_attempt_removes_the_form(owls):
    owls.guess("gate", "5")
    page = owls.guess("shed", "a")
    assert "Attempts left: 1" in page and 'value="shed"' in page
    page = owls.guess("shed", "b")
    assert "Attempts left: 0" in page and 'value="shed"' not in page


def test_pause_hides_clues_and_rejects_guesses(site, owls):
    form = owls.form(answer="5")
    organise(site, "hunt_paused")
    page = owls.post("/guess", form)
    assert "is paused" in page and "did not count" in page and not revealed(page)
    organise(site, "hunt_resumed")
    assert "Correct!" in owls.guess("gate", "5")


def test_freeze_holds_the_scoreboard_but_not_the_clues(site, owls):
    organise(site, "scoreboard_frozen")
    assert revealed(owls.guess("gate", "5")) == {"gate", "hive", "shed"}
    page = owls.get("/scoreboard")
    assert "frozen" in page and scores(page) == {"Owls": 0}


def test_erased_team_cannot_play_and_is_not_named(site, owls):
    form = owls.form(answer="5")
    organise(site, "player_erased", owls.team)
    page = owls.post("/guess", form)
    assert "have erased" in page and "out of the hunt" in page and not revealed(page)
    assert "name is taken" in Browser(site.app).register("Owls")
    assert "owls" not in f"{owls.get('/scoreboard')}{list(site.client.read(site.HUNT))}".lower()


def test_disqualified_team_sees_no_clues(site, owls):
    organise(site, "player_disqualified", owls.team)
    page = owls.get()
    assert "out of the hunt" in page and not revealed(page)


def test_unknown_team_can_register_again(owls):
    with owls.http.session_transaction() as session:
        session["team"] = "nobody"
    assert "is registered" in owls.register("Foxes")


def test_unknown_hunt_is_named_and_signs_nobody_out(site, owls, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(site, "HUNT", "nowhere")
        response = owls.http.get("/")
    assert response.status_code == 404 and "no hunt nowhere" in response.text
    assert "Owls" in owls.get()


def test_unreachable_cluster_offers_the_same_form_again(site, owls, monkeypatch):
    form = owls.form(answer='"><b>')
    with huntlog.Client(free_addresses(1), timeout=0.05) as dead, monkeypatch.context() as patch:
        patch.setattr(site, "client", dead)
        assert [owls.http.get(path).status_code for path in ("/", "/scoreboard")] == [503, 503]
        page = owls.post("/guess", form, 503)
    assert "cannot be reached" in page and "<b>" not in page
    for _ in range(2):
        assert "is wrong" in owls.post("/guess", hidden_fields(page))
    assert attempts(site) == 1


def card(page, title):
    (found,) = (it for it in re.findall(r"<section.*?</section>", page, re.DOTALL) if title in it)
    return found


def test_bad_texts_keep_the_last_good_ones(site, owls, tmp_path, monkeypatch, caplog):
    file = tmp_path / "texts.toml"
    file.write_text('[gate]\ntext = """Bells\n<ring>"""', "utf-8-sig", newline="\r\n")
    monkeypatch.setattr(site, "TEXTS", site.Texts(file))
    for content, problem in [
        (b'[gate]\ntext = "Say "hello""', "line 2"),
        (b"gate.hints = 5", "hints.ID"),
        ("[gate]".encode("utf-16"), "save it as UTF-8"),
    ]:
        file.write_bytes(content)
        assert "Bells\n&lt;ring&gt;" in owls.get() and problem in caplog.messages[-1]
        with pytest.raises(SystemExit, match=problem):
            site.Texts(file)
    file.write_text("")
    assert "Bells" in owls.get()
    file.write_text('author = "x"\ngate.editor = "y"\ngate.text = "Repaired"')
    assert "Repaired" in owls.get()
    assert "author is ignored" in caplog.text and "gate.editor is ignored" in caplog.text


def test_team_stays_signed_in_for_months(owls, monkeypatch):
    later = time.time() + 300 * 24 * 3600
    assert owls.http.get_cookie("session").expires.timestamp() > later
    monkeypatch.setattr("itsdangerous.TimestampSigner.get_timestamp", lambda _: int(later))
    assert "Owls" in owls.get()


def test_only_the_whole_secret_link_joins_a_team(site, owls):
    ((link, secret),) = re.findall(r'value="(http://localhost/join#\w+\.(\w+))"', owls.get())
    phone, foxes = Browser(site.app), Browser(site.app)
    public = [foxes.register("Foxes"), owls.get("/scoreboard"), *site.client.read(site.HUNT)]
    assert secret not in str(public)
    for wrong in ("", "#ë.ë", link[:-1], f"#{owls.team}", link.replace(owls.team, foxes.team)):
        phone.post("/join", phone.form(link=wrong), 403)
    phone.post("/join", {"link": link}, 403)
    owls.guess("gate", "four")
    assert "<bdi>four</bdi>" in phone.post("/join", phone.form(link=f" {link}\n"))
    assert phone.team == owls.team and "<bdi>four" not in foxes.get()


def test_verdict_and_guesses_are_at_their_clue(owls):
    assert 'class="wrong">✗ “&lt;b&gt;”' in card(owls.guess("gate", "<b>"), "bars")
    assert 'class="right">✓ Correct! “5”' in card(owls.guess("gate", "5"), "bars")
    page = owls.guess("hive", "x" * 4000)
    assert "x…” is wrong" in card(page, "white box") and page.count('role="status"') == 1
    solved = card(page, "bars")
    assert re.findall("<bdi>(.*?)</bdi>", solved) == ["5", "&lt;b&gt;"] and "<form" not in solved


def test_announcement_about_a_clue_waits_for_that_clue(site, owls):
    organise(site, "announced", text="<b>Lunch")
    organise(site, "announced", text="Mind the nettles", clue="hive")
    assert "nettles" not in owls.get()
    page = owls.guess("gate", "5")
    assert page.count("&lt;b&gt;Lunch") == 1 and "nettles" in card(page, "white box")


def test_announcement_about_an_open_clue_is_shown_in_a_pause(site, owls):
    organise(site, "hunt_paused")
    organise(site, "announced", text="Wet paint", clue="gate")
    organise(site, "announced", text="Mind the nettles", clue="hive")
    page = owls.get()
    assert "Wet paint" in page and "nettles" not in page and not revealed(page)


@pytest.mark.parametrize("reason", ["CLOSED", "OUT_OF_RANGE"])
def test_outdated_view_is_replaced_and_the_client_kept(site, owls, monkeypatch, reason):
    def fail():
        raise huntlog.Error("the view is outdated", reason)

    client = site.client
    monkeypatch.setattr(site.view_of_hunt(), "update", fail)
    assert "Owls" in owls.http.get("/", follow_redirects=True).text and site.client is client


def test_names_from_organisers_are_taken(site, owls):
    organise(site, "player_registered", "foxes", display_name="The Foxes")
    organise(site, "player_renamed", owls.team, display_name="Night Owls")
    for name in ("the foxes", "Night Owls"):
        assert "name is taken" in Browser(site.app).register(name)


def test_scoreboard_has_pages(site, owls):
    organise(site, "definition_amended", definition=ORCHARD | {"max_players": 200})
    teams = [events.player_registered(site.HUNT, str(n), str(n)) for n in range(100)]
    site.client.append(*teams, key=f"{site.HUNT}/teams")
    first, last = owls.get("/scoreboard"), owls.get("/scoreboard?skip=100")
    assert (len(scores(first)), len(scores(last))) == (100, 1)
    assert "?skip=100" in first and "?skip" not in last
    assert owls.http.get("/scoreboard?skip=-1").status_code == 404


def test_site_follows_a_recreated_cluster(site, tmp_path, monkeypatch):
    with Nodes(tmp_path, 1) as node:
        monkeypatch.setenv("HUNTLOG_ENDPOINTS", node.endpoints)
        monkeypatch.setattr(site, "client", huntlog.Client())
        browser = Browser(site.app)
        for is_again in (False, True):
            if is_again:
                node.kill(1)
                shutil.rmtree(tmp_path / "data1")
                node.heal()
            with huntlog.Client() as organiser:
                created = events.hunt_created(site.HUNT, ORCHARD)
                organiser.append(created, events.hunt_started(site.HUNT), key="a")
            assert "Team name" in browser.http.get("/", follow_redirects=True).text
            assert "guesses" not in browser.register("Owls")
            browser.guess("gate", "four")
        site.client.close()
