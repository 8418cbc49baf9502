"""A stand-in for the Hugging Face Hub, with the routes, headers and error codes that huggingface_hub reads. It serves folders."""

import base64
import hashlib
import json
import re
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import unquote, urlparse

from huggingface_hub import constants, hf_api

ROUTE = re.compile(
    r"(?P<api>/api/models)?/(?P<repository>[^/]+/[^/]+)(/(?P<what>revision|tree|resolve)/(?P<revision>[^/]+)/?(?P<file>.*))?"
)
TOKEN = "hf_accepted"
HASHED = 1 << 27  # bytes; the files of a model at its true size are a header and gigabytes of hole


class Hub(ThreadingHTTPServer):
    """`commits`: by repository its folders, of which the last is `main`. `sent` are the files that were fetched whole.

    Files of `gated` repositories need the token. The connection breaks at the begin of each file whose name is in `broken`.
    During an `outage` every request gets that status, or no answer if it is not a number.
    A "silent" one keeps the connection open, as a stalled proxy does. `requests` counts them all.
    Those who have the token may upload, into the folder `uploads`. Large files come in the commit too, not by LFS.
    """

    def __init__(self, address="127.0.0.1", port=0, *, uploads=None):
        super().__init__((address, port), Handler)
        self.url, self.commits, self.gated, self.broken, self.sent = f"http://{address}:{self.server_port}", {}, set(), set(), []
        self.outage = None
        self.requests = 0
        self.uploads = uploads
        self.private = set()

    def publish(self, repository, folder):
        commits = self.commits.setdefault(repository, {})
        commits[commit := hashlib.sha1(f"{repository}{len(commits)}".encode()).hexdigest()] = folder
        return commit


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        hub, route = self.server, ROUTE.fullmatch(unquote(urlparse(self.path).path))
        hub.requests += 1
        if hub.outage == "silent":
            return self.rfile.read()  # until the client gives up
        if hub.outage is not None:
            return self._answer(hub.outage, b"", {}) if isinstance(hub.outage, int) else None
        if route is None or (commits := hub.commits.get(route["repository"])) is None:
            return self._answer(401, b"", {"X-Error-Code": "RepoNotFound"})
        commit = list(commits)[-1] if route["revision"] in (None, "main") else route["revision"]
        if commit not in commits:
            return self._answer(404, b"", {"X-Error-Code": "RevisionNotFound"})
        files = {file.relative_to(commits[commit]).as_posix(): file for file in commits[commit].rglob("*") if file.is_file()}
        if route["what"] == "tree":
            listed = [{"type": "file", "path": name, "size": file.stat().st_size, "oid": _oid(file)} for name, file in files.items()]
            return self._answer(200, json.dumps(listed).encode(), {})
        if route["api"]:
            info = {"id": route["repository"], "sha": commit, "private": route["repository"] in hub.private}
            listed = {"siblings": [{"rfilename": name} for name in files]} if "blobs=" in self.path else {}
            return self._answer(200, json.dumps(info | listed).encode(), {})
        if route["repository"] in hub.gated and self.headers["Authorization"] != f"Bearer {TOKEN}":
            return self._answer(401, b"", {"X-Error-Code": "GatedRepo"})
        if (file := files.get(route["file"])) is None:
            return self._answer(404, b"", {"X-Error-Code": "EntryNotFound"})
        if asked := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers["Range"] or ""):
            return self._answer(206, _begin(file, int(asked[2]) + 1)[int(asked[1]) :], {})
        hub.sent += [route["file"]] * (self.command == "GET")
        return self._answer(
            200, file.read_bytes(), {"X-Repo-Commit": commit, "ETag": f'"{_oid(file)}"'}, is_cut=route["file"] in hub.broken
        )

    do_HEAD = do_GET  # noqa: N815

    def do_POST(self):
        hub = self.server
        if hub.outage is not None:
            return self.do_GET()
        hub.requests += 1
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Authorization"] != f"Bearer {TOKEN}":
            return self._answer(401, b"", {})
        if self.path == "/api/repos/create":
            answer = self._create(json.loads(body))
        elif self.path == "/api/validate-yaml":
            answer = {"errors": []}
        elif self.path.endswith("/preupload/main"):
            mode = {"uploadMode": "regular", "shouldIgnore": False}
            answer = {"files": [file | mode for file in json.loads(body)["files"]]}
        else:
            answer = self._commit(re.fullmatch("/api/models/(.+)/commit/main", self.path)[1], body)
        return self._answer(200, json.dumps(answer).encode(), {})

    def _create(self, asked):
        hub, repository = self.server, "{organization}/{name}".format(**asked)
        if repository not in hub.commits:
            hub.publish(repository, hub.uploads / repository)
            hub.private |= {repository} if asked.get("visibility") == "private" else set()
        return {"url": f"{hub.url}/{repository}"}

    def _commit(self, repository, body):
        folder = self.server.uploads / repository
        for line in map(json.loads, body.splitlines()):
            if line["key"] == "file":
                file = folder / line["value"]["path"]
                file.parent.mkdir(parents=True, exist_ok=True)
                file.write_bytes(base64.b64decode(line["value"]["content"]))
        commit = self.server.publish(repository, folder)
        return {"commitUrl": f"{self.server.url}/{repository}/commit/{commit}", "commitOid": commit}

    def _answer(self, status, body, headers, *, is_cut=False):
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(b"" if is_cut else body)

    def log_message(self, *_):
        pass


def _begin(file, size):
    with file.open("rb") as opened:
        return opened.read(min(size, file.stat().st_size))


def _oid(file):
    return hashlib.sha1(b"blob %d\0" % file.stat().st_size + _begin(file, HASHED)).hexdigest()


@contextmanager
def running_hub(cache, monkeypatch, *, address="127.0.0.1"):
    """The library reads its variables once, so what it has made of them is replaced."""
    with Hub(address) as hub:
        monkeypatch.setattr(constants, "ENDPOINT", hub.url)
        monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", hub.url + "/{repo_id}/resolve/{revision}/{filename}")
        monkeypatch.setattr(hf_api.api, "endpoint", hub.url)
        monkeypatch.setattr(constants, "HF_HUB_CACHE", str(cache))
        monkeypatch.setattr(constants, "HF_ASSETS_CACHE", str(cache / "assets"))
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
        monkeypatch.setattr("aiprod_components.hub.timeouts._timed_out_at", {})  # ports are reused
        monkeypatch.setenv("HF_TOKEN", "hf_other")
        Thread(target=hub.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()
        yield hub
        hub.shutdown()
