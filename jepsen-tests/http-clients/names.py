"""Registers players with `requests`, which assumes Latin-1, and reads them from the stream."""

import json
import sys

import requests

# In UTF-8, the second byte of Å is a line break of Latin-1.
NAMES = ["Zoë", "Åsa"]
url = f"{sys.argv[1]}/v1/events"

query = {"hunt": "names", "positions": True, "public_view": True}
with requests.get(f"{url}/stream", params=query, stream=True, timeout=60) as stream:
    assert stream.ok, stream.text
    for name in NAMES:
        event = {"hunt": "names", "player": name, "player_registered": {"display_name": name}}
        for key, is_duplicate in [(f"{name}/1", False), (f"{name}/1".encode(), True)]:
            response = requests.post(url, json=event, headers={"Idempotency-Key": key}, timeout=60)
            assert response.ok and response.json()["duplicate"] == is_duplicate, response.text

    lines = stream.iter_lines(decode_unicode=True)
    messages = (json.loads(it.removeprefix("data:")) for it in lines if it.startswith("data:"))
    events = (message["event"] for message in messages if message)
    names = [next(events)["player_registered"]["display_name"] for _ in NAMES]
    assert names == NAMES, names
