"""starting and stopping the graph, with a stand-in for the process that runs Ray"""

import os
import resource
import signal
import socket
import stat
import sys
import threading
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest
import yaml
from typer.testing import CliRunner

from aiprod.cli import main as cli
from aiprod.cli.serving import generated_config, memory_check
from aiprod.cli.serving.local_server import LOOPBACK, Server, ServerError, free_port, hold_port, running_server
from aiprod_client import Client
from aiprod_components.architectures import make_family
from aiprod_components.errors import ConfigError
from deployments.config.settings import FamilyArgs
from deployments.server_events import EVENTS_PIPE_VARIABLE, JobEnded, StageState, send_event
from deployments.storage.data_folder import claim_folder
from testbed.servers.api import make_api
from tests.support.wording import mentions

ROOT = Path(__file__).parents[4]
CONFIG = ROOT / "serve_config.yaml"


@pytest.fixture(autouse=True)
def note(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the file in which the stand-in writes how it ended."""
    executable = tmp_path / "python"
    executable.write_text(f'#!/bin/sh\nexec {sys.executable} -S {ROOT}/tests/support/client/serve_stand_in.py "$@"\n')
    executable.chmod(executable.stat().st_mode | stat.S_IXUSR)
    monkeypatch.setattr(sys, "executable", str(executable))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.delenv("AIPROD_DATA", raising=False)
    monkeypatch.delenv("RAY_TMPDIR", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))  # the folder of jobs is in it
    monkeypatch.setenv("STAND_IN_NOTE", str(tmp_path / "note"))
    return tmp_path / "note"


def start(config: Path = CONFIG, **options: Any) -> None:
    """Start the graph, and stop it at once."""
    with running_server(config, **{"port": free_port(), **options}):
        pass


def test_the_graph_runs_inside_the_block_and_no_longer(note: Path) -> None:
    port = free_port()
    with running_server(CONFIG, port=port) as running:
        assert running.url == f"http://{LOOPBACK}:{port}"
        with Client(running.url) as client:
            assert client.ready()
        assert not note.exists()
    assert note.read_text() == "ended in order"
    assert running.process.returncode == 0


def test_an_error_in_the_block_stops_the_graph_too(note: Path) -> None:
    with pytest.raises(ZeroDivisionError), running_server(CONFIG, port=free_port()):
        _ = 1 / 0
    assert note.read_text() == "ended in order"


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_ends_the_block_and_the_graph(note: Path, number: signal.Signals) -> None:
    def run_until_signalled() -> None:
        with running_server(CONFIG, port=free_port()) as running:
            threading.Timer(0.1, os.kill, (os.getpid(), number)).start()
            running.process.wait()

    before = signal.getsignal(number)
    with pytest.raises(KeyboardInterrupt):
        run_until_signalled()
    assert note.read_text() == "ended in order"
    assert signal.getsignal(number) is before


def test_grpc_has_a_port_of_its_own_where_http_has_another() -> None:
    """Serve would share the config's with a graph that has it, and each would get calls of the other."""
    config_port = yaml.safe_load(CONFIG.read_text())["grpc_options"]["port"]
    with running_server(CONFIG, port=free_port()) as running:
        assert running.grpc not in (None, f"{LOOPBACK}:{config_port}")
    grpc_port = free_port()
    with running_server(CONFIG, port=free_port(), grpc_port=grpc_port) as running:
        assert running.grpc == f"{LOOPBACK}:{grpc_port}"


def test_the_folder_of_its_videos_is_told_to_the_graph(note: Path, tmp_path: Path) -> None:
    start(data=tmp_path / "videos")
    assert note.read_text() == f"ended in order, with its data in {tmp_path / 'videos'}"


def test_each_family_is_told_with_its_licence_and_what_is_doubtful_about_it(monkeypatch: pytest.MonkeyPatch) -> None:
    make, family = FamilyArgs.make, make_family("miniature")
    monkeypatch.setattr(FamilyArgs, "make", lambda args: replace(make(args), warning="it says that it is guided"))
    with running_server(CONFIG, port=free_port()) as running:
        assert running.families == (f"miniature: {family.title}; licence: {family.licence}", "warning: it says that it is guided")


def test_each_family_is_made_once_at_start(monkeypatch: pytest.MonkeyPatch) -> None:
    """Making one of LTX-2 reads the headers of tens of gigabytes."""
    made: list[str] = []
    make = FamilyArgs.make
    monkeypatch.setattr(FamilyArgs, "make", lambda args: made.append(args.name) or make(args))
    with running_server(CONFIG, port=free_port()):
        assert made == ["miniature"]


def serve(monkeypatch: pytest.MonkeyPatch, *options: str, **ready: Any) -> tuple[list[str], dict[str, Any]]:
    """What `aiprod serve` prints, and how it starts the server, which is ready at once and ends with code 3."""
    started: dict[str, Any] = {}

    def start(config: Path, **named: Any) -> nullcontext[Server]:
        started.update(named, config=config)
        process = SimpleNamespace(wait=lambda: ready.get("wait", lambda: None)() or 3)
        return nullcontext(
            Server("http://127.0.0.1:8000", None, 1.0, cast(Any, process), ready.get("families", ()), events=ready.get("events"))
        )

    monkeypatch.setattr("aiprod.cli.serving.serve.running_server", start)
    return CliRunner().invoke(cli.app, ["serve", *options]).stderr.splitlines(), started


def test_serve_waits_as_long_for_the_models_as_it_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    assert [serve(monkeypatch, *options)[1]["start_timeout"] for options in ((), ("--start-timeout", "3600"))] == [600, 3600]


def test_serve_prints_the_licences(monkeypatch: pytest.MonkeyPatch) -> None:
    lines, _ = serve(monkeypatch, families=("ltx2: LTX-2 2.3; licence: its own [terms]",))
    assert lines[-3:-1] == ["ltx2: LTX-2 2.3; licence: its own [terms]", "ready in 1 s: http://127.0.0.1:8000"]


def test_the_server_s_log_goes_to_a_file_and_its_stages_to_the_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    log = "(ServeReplica) -- stage wan2.2-5b/denoiser is loading\n(ServeReplica) -- stage wan2.2-5b/denoiser is ready\n"
    monkeypatch.setenv("STAND_IN_LOG", log)
    monkeypatch.setenv("STAND_IN_READY_STAGE", "wan2.2-5b/denoiser")
    monkeypatch.setattr("subprocess.Popen.wait", lambda *_: 3)
    first, *lines = CliRunner().invoke(cli.app, ["serve", "--port", str(free_port())]).stderr.splitlines()
    assert Path(first.removeprefix("the server's log is ")).read_text() == log
    assert lines[:3] == ["server: starting", "wan2.2-5b/denoiser: ready", "server: started"]


def test_verbose_leaves_the_log_on_the_terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    lines, started = serve(monkeypatch, "--verbose")
    assert started["log"] is None and lines[0].startswith("ready in 1 s")


def test_an_application_that_cannot_start_ends_the_wait(note: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STAND_IN_STATE", "DEPLOY_FAILED")
    monkeypatch.setenv("STAND_IN_REASON", "miniature/denoiser is unhealthy")
    said = "application miniature could not start: miniature/denoiser is unhealthy"
    with pytest.raises(ServerError, match=said):
        start()
    assert note.exists()


def test_a_graph_that_ends_before_it_is_ready_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STAND_IN_EXIT", "3")
    with pytest.raises(ServerError, match=r"before it was ready.*code 3"):
        start()


def test_a_graph_that_asks_for_too_much_says_so(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STAND_IN_EXIT", "1")
    monkeypatch.setenv("STAND_IN_REASON", "the config asks for 1 GPUs")
    with pytest.raises(ServerError, match=r"ready: the config asks for 1 GPUs$"):
        start()


def test_ray_reaches_a_long_temporary_folder_by_a_short_name(note: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The paths of its sockets would be too long."""
    (long := tmp_path / "slurm_jobdir" / ("1355700" * 9)).mkdir(parents=True)
    monkeypatch.setenv("RAY_TMPDIR", str(long))
    with running_server(CONFIG, port=free_port()):
        name, reached = note.with_name("temp").read_text().splitlines()
        assert len(name) < 35 and Path(reached).parent == long.resolve()
    assert not Path(name).exists() and long.exists()


def test_the_command_line_adds_to_the_config() -> None:
    start(host="0.0.0.0", api_args={"keys": True})
    with pytest.raises(ConfigError, match=r"api\.args\.rate"):
        start(api_args={"rate": 5})


def test_each_video_that_is_made_is_a_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    said = ["video_1 completed in 6.1 s", "video_2 failed in 0.4 s: the stage has no memory left"]
    os.mkfifo(events := tmp_path / "events")
    monkeypatch.setenv(EVENTS_PIPE_VARIABLE, str(events))

    def work() -> None:
        send_event(JobEnded("video_1", "completed", 6.1))
        send_event(JobEnded("video_2", "failed", 0.4, "the stage has no memory left"))
        send_event(StageState("x/y", is_ready=True))

    lines, _ = serve(monkeypatch, wait=work, events=events)
    assert lines[lines.index("ready in 1 s: http://127.0.0.1:8000") + 1 : -1] == said


def test_serve_prints_a_warning_of_the_gpus_memory_and_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiprod.capacity.memory.placed_stages.find_placed_stages", lambda *_: ["a stage on a GPU"])
    monkeypatch.setattr(memory_check, "check_memory", lambda *_: "a card")
    monkeypatch.setattr(memory_check, "memory_warnings", lambda *given: nullcontext(given[-1]("warning: no room")))
    monkeypatch.setattr("subprocess.Popen.wait", lambda *_: 3)
    lines = CliRunner().invoke(cli.app, ["serve", "--port", str(free_port())]).stderr.splitlines()
    assert lines.index("warning: no room") < lines.index("server: started")


def test_a_config_is_made_for_the_model_and_saved(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(generated_config, "find_gpus", list)
    made = tmp_path / "made.yaml"
    lines, started = serve(monkeypatch, "--model", "miniature", "--save", str(made), "--keys", "--allow-origin", "http://localhost:3000")
    assert mentions(lines[0], "no GPU ... CPU")
    assert (started["config"], started["api_args"]) == (made, {"keys": True, "allowed_origins": ["http://localhost:3000"]})
    model, api = yaml.safe_load(made.read_text())["applications"]
    assert model["name"] == "miniature"
    assert api["args"]["keys"] is True
    assert api["args"]["allowed_origins"] == ["http://localhost:3000"]


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (["--weights", "x"], "--weights needs --model, such as --model ltx2"),
        (["--save", "x"], "--save needs --model, such as --model ltx2"),
        (["--model", "ltx2", "--config", "x"], "--model ... leave out --config"),
        (["--model", "ltx2", "--weights", "/missing"], "--weights /missing is not a folder ... ltx2"),
    ],
)
def test_options_that_do_not_go_together_are_refused(options: list[str], said: str) -> None:
    result = CliRunner().invoke(cli.app, ["serve", *options])
    (line,) = result.stderr.splitlines()
    assert result.exit_code == 2 and mentions(line, f"aiprod: {said}")


def test_a_port_is_kept_for_a_server_that_does_not_listen_yet() -> None:
    port = free_port()
    with hold_port(port, option="--port"), pytest.raises(ServerError, match=f"port {port} is taken"), hold_port(port, option="--port"):
        pass


def test_a_start_that_takes_too_long_says_what_is_not_ready_and_where_the_log_is(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STAND_IN_STATE", "DEPLOYING")
    monkeypatch.setenv("STAND_IN_REASON", "miniature/refiner is updating")
    said = rf"after 1 s.*--start-timeout.*miniature/refiner is updating.*{tmp_path}/log$"
    with (tmp_path / "log").open("wb") as log, pytest.raises(ServerError, match=said):
        start(start_timeout=1.0, log=log)


def test_a_start_takes_as_long_as_it_makes_progress(tmp_path, monkeypatch):
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now, sleep=lambda _: None)

    def applications(client, timeout):
        clock.now += 400
        if clock.now % 800:  # at every second look
            os.utime(next(tmp_path.rglob("progress")), (clock.now, clock.now))
        return {"miniature": "RUNNING" if clock.now == 4000 else "DEPLOYING"}

    monkeypatch.setattr("aiprod.cli.serving.local_server.time", clock)
    monkeypatch.setattr(Client, "applications", applications)
    monkeypatch.setenv("STAND_IN_REASON", "it loads")
    with running_server(CONFIG, port=free_port()) as server:
        assert server.seconds_to_ready == 4000


def test_a_second_server_on_a_data_folder_is_refused_until_the_first_has_ended(tmp_path):
    """Each would make videos that the other was asked for."""
    with running_server(CONFIG, port=free_port()) as first:
        with pytest.raises(ConfigError, match=f"{first.url} uses the data folder {tmp_path}.* --data FOLDER"):
            start()
        start(api_args={"data": str(tmp_path / "own")})
    start()


def test_a_second_server_is_refused_before_its_layout_is_planned(tmp_path, monkeypatch):
    monkeypatch.setattr(generated_config, "find_gpus", lambda: pytest.fail("it plans"))
    with claim_folder(tmp_path / "data", url="http://127.0.0.1:1"):
        result = CliRunner().invoke(cli.app, ["serve", "miniature", "--data", str(tmp_path / "data")])
    assert mentions(result.stderr, "http://127.0.0.1:1 uses the data folder")


def test_a_server_whose_database_has_keys_says_that_it_needs_them(tmp_path):
    make_api(tmp_path / "data").key("acme")
    with running_server(CONFIG, port=free_port(), data=tmp_path / "data") as running:
        assert running.needs_keys


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere only 127.0.0.1 is a loopback address")
@pytest.mark.parametrize(("host", "shown"), [("127.0.0.2", "127.0.0.2"), ("[::1]", "[::1]"), ("localhost", "127.0.0.1")])
def test_a_server_on_one_address_gets_ready_there(host, shown):
    if ":" in host and "0" * 31 + "1" not in ((Path("/proc/net/if_inet6").exists() and Path("/proc/net/if_inet6").read_text()) or ""):
        pytest.skip("this machine has no IPv6")
    port, grpc_port = free_port(), free_port()
    with running_server(CONFIG, host=host, port=port, grpc_port=grpc_port, start_timeout=20) as running:
        assert (running.url, running.grpc) == (f"http://{shown}:{port}", f"{shown}:{grpc_port}")


def test_an_address_of_another_machine_is_refused(note):
    with pytest.raises(ServerError, match=r"cannot listen on 192\.0\.2\.7:.* with --host, name an address of this machine"):
        start(host="192.0.2.7", api_args={"keys": True})
    assert not note.exists()


def test_other_users_cannot_enter_rays_folder_which_goes_with_the_server(note):
    with running_server(CONFIG, port=free_port()):
        folder = Path(note.with_name("temp").read_text().splitlines()[1])
        assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    assert not folder.exists()


def test_a_running_server_has_no_file_in_the_temporary_folder(tmp_path, monkeypatch):
    (temp := tmp_path / "cleaned").mkdir()
    monkeypatch.setattr("tempfile.tempdir", str(temp))
    with running_server(CONFIG, port=free_port()):
        assert not list(temp.iterdir())


@pytest.mark.parametrize(("hard", "raised", "warns"), [(256, 256, True), (65536, 65536, False), (2**30, 2**20, False)])
def test_the_limit_on_open_files_is_raised_and_a_low_one_is_named(hard, raised, warns, monkeypatch):
    limits = [(128, hard)]  # a stand-in, since this process could not raise its hard limit again
    monkeypatch.setattr(resource, "getrlimit", lambda _: limits[-1])
    monkeypatch.setattr(resource, "setrlimit", lambda _, new: limits.append(new))
    said = []
    start(warn=said.append)
    assert limits[-1] == (raised, hard)
    assert any("the limit on open files is 256" in line for line in said) is warns


def test_a_folder_for_ray_is_created_or_refused_by_its_variable(note, tmp_path, monkeypatch):
    monkeypatch.setenv("RAY_TMPDIR", str(tmp_path / "scratch/ray"))
    start()
    assert Path(note.with_name("temp").read_text().splitlines()[1]).parent == tmp_path / "scratch/ray"
    monkeypatch.setenv("RAY_TMPDIR", str(note))
    with pytest.raises(ServerError, match="set RAY_TMPDIR to a folder"):
        start()


def test_a_data_folder_that_cannot_be_used_starts_nothing(note: Path, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError, match=r"data folder '.*/file'.*File exists"):
        start(api_args={"data": str(tmp_path / "file")})
    assert not note.exists()


@pytest.mark.parametrize("option", ["port", "grpc_port"])
def test_a_port_that_is_taken_is_said_before_anything_starts(option: str, note: Path) -> None:
    with socket.socket() as taken:
        taken.bind((LOOPBACK, 0))
        taken.listen()
        port = taken.getsockname()[1]
        with pytest.raises(ServerError, match=f"port {port} is taken; .* with --{option.replace('_', '-')}$"):
            start(**{option: port})
    assert not note.exists()


def test_a_config_with_a_misspelt_option_starts_nothing(note: Path, tmp_path: Path) -> None:
    misspelt = tmp_path / "serve_config.yaml"
    misspelt.write_text(CONFIG.read_text().replace("num_replicas", "num_replica", 1))
    with pytest.raises(ConfigError, match="num_replica is not an option"):
        start(misspelt)
    assert not note.exists()
