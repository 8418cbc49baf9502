"""Implement `aiprod demo`: start a server, request a video over HTTP, write demo.mp4, and stop the server.

It also runs as `python -m aiprod.cli.demo`.
"""

from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory

from aiprod.cli.exits import AsJson, err, print_result, warn
from aiprod.cli.groups import group
from aiprod.cli.serving.local_server import free_port, running_server
from aiprod.cli.terminal import job_progress, startup_progress, summary
from aiprod.cli.videos.outputs import check_media_output
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_client.client import Client
from aiprod_client.settings import VideoSettings
from aiprod_components.files.user_files import write_new

PROMPT = "a big red ball bounces on a navy background"
SETTINGS = VideoSettings(model="miniature", size="128x128", num_frames=33, seed=3)
OUTPUT = Path("demo.mp4")
TIMEOUT_SECONDS = 600.0  # how long to wait for the video


def make_demo(as_json: AsJson = False) -> None:
    """Start the server, make demo.mp4, stop the server."""
    check_media_output(None)  # fail early if the current folder is read-only; None stands for a new file in that folder
    with ExitStack() as stack:
        log = stack.enter_context(NamedTemporaryFile(prefix="aiprod-demo-", suffix=".log", delete=False))
        err.say(f"starting a server; its log is {log.name}")
        # A temporary data folder keeps the demo's jobs apart from those of any other server on this machine.
        data = Path(stack.enter_context(TemporaryDirectory()))
        show_startup = partial(startup_progress, console=err)
        local_server = running_server(DEFAULT_CONFIG, port=free_port(), log=log, data=data, starting=show_startup)
        server = stack.enter_context(local_server)
        err.say(f"ready in {server.seconds_to_ready:.0f} s: {server.url}")
        err.say(f"“{PROMPT}”")
        with Client(server.url) as client, job_progress(console=err) as show:
            video = client.generate(PROMPT, SETTINGS, timeout=TIMEOUT_SECONDS, on_change=show)
        # An existing demo.mp4 is never overwritten: if its content differs, the video gets a numbered name.
        is_already_written = OUTPUT.is_file() and OUTPUT.read_bytes() == video.data
        output = OUTPUT if is_already_written else write_new(OUTPUT, video.data)
        err.say(summary(video, path=str(output), size=len(video.data)))
        for warning in video.warnings:
            warn(warning)
        err.say("stopping the server")
    print_result(output, {"output": str(output), "prompt": PROMPT, "seed": video.seed, "warnings": video.warnings}, as_json=as_json)


if __name__ == "__main__":
    app = group("aiprod", help="Make demo.mp4.")  # a group turns errors into messages and exit codes
    app.callback()(lambda: None)  # without a callback, Typer would turn an app with one command into that command
    app.command("demo")(make_demo)
    app(["demo"])
