#!/usr/bin/env python3
"""a stand-in for `python -m deployments.local.cluster`: answers /readyz on the config's port and writes down how it ended

The environment says how it behaves: STAND_IN_STATE is the state that it reports, STAND_IN_LOG what it prints, STAND_IN_EXIT a code to end
with at once, STAND_IN_READY_STAGE a stage that it reports as ready.
"""

import http.server
import json
import os
import socket
import socketserver
import sys
from pathlib import Path

STATE = os.environ.get("STAND_IN_STATE", "RUNNING")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if STATE == "RUNNING" else 503)
        self.end_headers()
        status = "ready" if STATE == "RUNNING" else "starting"
        self.wfile.write(json.dumps({"status": status, "applications": {"miniature": STATE}}).encode())

    def log_message(self, format: str, *args: object) -> None:
        """Says nothing."""


class Server(http.server.HTTPServer):
    allow_reuse_port = True  # as Serve's proxy: its port is held for it

    def server_bind(self) -> None:
        socketserver.TCPServer.server_bind(self)  # HTTPServer would also ask a name server for the address


def main() -> None:
    config = sys.argv[sys.argv.index("deployments.local.cluster") + 1]
    _, _, options = Path(config).read_text().partition("http_options:")
    port = next(int(line.split()[-1]) for line in options.splitlines() if line.strip().startswith("port:"))
    host = next(line.split()[-1].strip("'") for line in options.splitlines() if line.strip().startswith("host:"))
    Server.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
    if reason := os.environ.get("STAND_IN_REASON"):
        Path(config).with_name("reason").write_text(reason)
    if code := os.environ.get("STAND_IN_EXIT"):
        sys.exit(int(code))
    sys.stderr.write(os.environ.get("STAND_IN_LOG", ""))
    if stage := os.environ.get("STAND_IN_READY_STAGE"):
        event = ["StageState", {"stage": stage, "is_ready": True}]
        Path(os.environ["AIPROD_SERVER_EVENTS"]).write_text(json.dumps(event) + "\n")
    note = Path(os.environ["STAND_IN_NOTE"])
    if "RAY_TMPDIR" in os.environ:
        note.with_name("temp").write_text(f"{os.environ['RAY_TMPDIR']}\n{Path(os.environ['RAY_TMPDIR']).resolve()}")
    try:
        Server((host, port), Handler).serve_forever()
    except KeyboardInterrupt:
        data = os.environ.get("AIPROD_DATA")
        note.write_text("ended in order" + (f", with its data in {data}" if data else ""))


if __name__ == "__main__":
    main()
