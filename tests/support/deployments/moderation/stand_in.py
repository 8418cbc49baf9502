"""A stand-in for OpenAI's moderations on this machine. Its answers are made of the `openai` package's own types."""

import base64
import io
import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from openai.types import ModerationCreateResponse
from openai.types.moderation import Categories
from PIL import Image

CATEGORIES = [field.alias or name for name, field in Categories.model_fields.items()]


def verdict(item, *, flagged=False, **changes):
    """OpenAI's answer on a text or a picture. `changes` replace fields of its result, and are not validated."""
    seen = "text" if isinstance(item, str) else "image"
    result = {
        "flagged": flagged,
        "categories": {name: flagged and name == "violence" for name in CATEGORIES},
        "category_scores": {name: 0.9 if flagged and name == "violence" else 0.01 for name in CATEGORIES},
        "category_applied_input_types": {name: [seen] if seen == "text" or name == "violence" else [] for name in CATEGORIES},
    }
    answer = ModerationCreateResponse.model_validate({"id": "modr-1", "model": "omni-moderation-latest", "results": [result]})
    record = answer.model_dump(by_alias=True)
    return 200, json.dumps({**record, "results": [record["results"][0] | changes]}).encode()


class Moderations(ThreadingHTTPServer):
    """`on_text` and `on_image` return status and body, or None to hang up. `items` and `requests` are what came."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url, self.items, self.requests = f"http://127.0.0.1:{self.server_port}/v1", [], []
        self.on_text = self.on_image = verdict
        self.headers = {}  # of every answer
        self.closing = threading.Event()

    def settings(self, **more):
        return {kind: {"url": self.url, **more} for kind in ("text", "pictures")}

    @property
    def pictures(self):
        return [item for item in self.items if not isinstance(item, str)]

    def handle_error(self, request, client_address):
        """A client that has given up is no fault."""


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.requests.append((self.path, self.headers["authorization"], body))
        if not isinstance(item := body["input"], str):
            (part,) = item
            item = Image.open(io.BytesIO(base64.b64decode(part["image_url"]["url"].partition(",")[2])))
        self.server.items.append(item)
        if (answer := (self.server.on_text if isinstance(item, str) else self.server.on_image)(item)) is not None:
            self.send_response(answer[0])
            self.send_header("content-type", "application/json")
            self.send_header("content-length", str(len(answer[1])))
            for name, value in self.server.headers.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(answer[1])

    def log_message(self, format, *arguments):
        pass


@contextmanager
def moderations():
    with Moderations() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield server
        finally:
            server.closing.set()
            server.shutdown()
