"""A receiver of webhooks that checks them with the specifications' own libraries.

    sink.py IP PORT SECRET...

It listens for HTTP at PORT, and for HTTPS at the next port with node.pem and node.key of the
working directory. Each request is appended to requests.jsonl there, before it is answered. The file
NAME.mode says how to answer requests for /NAME:

    STATUS [SECONDS]    with this status, and this Retry-After
    slow                with 200, after a second
    hang                never
    close               with half a status line
    cut                 with 200, and half a body
    gateway             with 200 after 50 ms, but with 502 while two requests are in progress
    only TEXT MODE      by MODE if the body has TEXT, and otherwise with 200
    flaky               one request in ten by one of the above, and otherwise with 200
"""

import json
import random
import ssl
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cloudevents.core.bindings.http import HTTPMessage, from_http_event
from standardwebhooks import Webhook, WebhookVerificationError

ip, port, *secrets = sys.argv[1:]
lock = threading.Lock()
places = threading.Semaphore(2)


def choose_mode(name: str, body: bytes) -> list[str]:
    mode = ["200"]
    with suppress(FileNotFoundError):
        mode = Path(f"{name}.mode").read_text().split()
    if mode[0] == "only":
        return mode[2:] if mode[1].encode() in body else ["200"]
    if mode[0] == "gateway":
        if not places.acquire(blocking=False):
            return ["502"]
        time.sleep(0.05)
        places.release()
        return ["200"]
    if mode[0] == "flaky":
        faults = [["500"], ["429", "0"], ["slow"], ["hang"], ["close"]]
        return random.choice(faults) if random.random() < 0.1 else ["200"]
    return mode


class Sink(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        length = int(self.headers["content-length"])
        body, headers = self.rfile.read(length), dict(self.headers)
        if len(body) < length:  # The notifier was killed.
            return
        name, _, query = self.path[1:].partition("?")
        mode, *retry_after = choose_mode(name, body)
        request = {"name": name, "query": query, "mode": mode, "time": time.monotonic()}
        request |= {"id": headers.get("webhook-id"), "secrets": [], "body": json.loads(body)}
        for secret in secrets:
            with suppress(WebhookVerificationError):
                Webhook(secret).verify(body, headers)
                request["secrets"].append(secret)
        if headers["content-type"] != "application/json":
            request["attributes"] = from_http_event(HTTPMessage(headers, body)).get_attributes()
        with lock, open("requests.jsonl", "a") as file:
            print(json.dumps(request, default=str), file=file)

        if mode in ("hang", "close"):
            self.close_connection = True
            self.rfile.read() if mode == "hang" else self.wfile.write(b"HTTP/1.1 2")
            return
        time.sleep(mode == "slow")
        text = f"mode\n{mode} {self.path} {'.' * 500}".encode()
        self.send_response_only(200 if mode in ("slow", "cut") else int(mode))
        self.send_header("content-length", str(len(text)))
        self.send_header("location", "/redirected")
        for seconds in retry_after:
            self.send_header("retry-after", seconds)
        self.end_headers()
        self.close_connection |= mode == "cut"
        self.wfile.write(text[:250] if mode == "cut" else text)

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()


ThreadingHTTPServer.request_queue_size = 256
plain, secure = (ThreadingHTTPServer((ip, int(port) + it), Sink) for it in (0, 1))
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("node.pem", "node.key")
secure.socket = context.wrap_socket(secure.socket, server_side=True)
threading.Thread(target=secure.serve_forever, daemon=True).start()
Path("requests.jsonl").touch()
plain.serve_forever()
