"""Check a plugin's stage from the plugin's own tests."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryDirectory
from typing import Any

import torch

from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod.cli.serving.local_server import free_port, running_server
from aiprod.local.generator import VideoGenerator
from aiprod.local.model_names import DEFAULT_FAMILY, resolve_args
from aiprod_client.client import Client
from aiprod_client.settings import VideoSettings
from aiprod_client.video import JobProgress
from aiprod_components.errors import CancelledError

__all__ = ["check_stage"]

PROMPT = "a big red ball bounces on a navy background"
SEED = 1
SERVE_SECONDS = 600.0  # how long to wait for the video on Serve


def check_stage(
    plugin: str,
    stage: str,
    settings: VideoSettings = VideoSettings(),
    *,
    options: Mapping[str, Any] | None = None,
    model: str = DEFAULT_FAMILY,
    on_serve: bool = True,
) -> None:
    """Raise AssertionError unless a stage is deterministic, can be cancelled, and gives the same video on Ray Serve.

    Everything is computed on the CPU.

    Args:
      plugin: The name of an installed plugin.
      stage: The name of one of its stages.
      settings: A request for which the stage runs, such as `VideoSettings(more={"enlarge": 2})`.
      options: The plugin's options.
      model: The model whose videos the stage gets; by default the demo model.
      on_serve: Whether to start a server for the last check, which takes about a minute.
    """
    plugins = {plugin: options}
    settings = replace(settings, seed=SEED if settings.seed is None else settings.seed)
    with _one_thread(), VideoGenerator(model, plugins=plugins, device="cpu") as generator:
        first = generator.generate(PROMPT, settings)
        ran = [timing.stage for timing in first.timings]
        _require(stage in ran, f"stage {stage} does not run for these settings, only {', '.join(ran)}; set the fields that it waits for")
        _require(
            generator.generate(PROMPT, settings).data == first.data,
            f"stage {stage} gives another video for the same request; draw random numbers from call.seed, and keep no state between calls",
        )
        _check_cancelling(generator, stage, settings)
        _require(
            generator.generate(PROMPT, settings).data == first.data,
            f"stage {stage} gives another video after a cancelled call; keep no state between calls",
        )
    if on_serve:
        with _serving(resolve_args(model, None, {"plugins": plugins})) as client:
            served = client.generate(PROMPT, settings, timeout=SERVE_SECONDS)
        _require(
            served.data == first.data,
            f"stage {stage} gives another video on Serve than in this process; let it depend only on its input, `call` and its options",
        )


def _check_cancelling(generator: VideoGenerator, stage: str, settings: VideoSettings) -> None:
    """Cancel a video at the stage's first report of progress, and check that it makes no further one."""
    reports: list[JobProgress] = []

    def cancel(progress: JobProgress) -> None:
        if progress.stage == stage and progress.total:  # without a total, it only says that the stage is about to begin
            reports.append(progress)
            raise CancelledError("the check has cancelled this video")

    try:
        generator.generate(PROMPT, settings, on_progress=cancel)
    except CancelledError:
        if len(reports) == 1:
            return
    except Exception as error:
        raise AssertionError(f"stage {stage} turns a cancellation into another error; let it pass") from error
    raise AssertionError(f"stage {stage} goes on after it is cancelled; do not catch the errors of `frames` and `call.advance`")


def _require(holds: bool, message: str) -> None:
    if not holds:
        raise AssertionError(message)


@contextmanager
def _one_thread() -> Iterator[None]:
    """Compute in one thread, as the server of this check does. The number of threads changes the rounding."""
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        yield
    finally:
        torch.set_num_threads(threads)


@contextmanager
def _serving(args: Mapping[str, Any]) -> Iterator[Client]:
    """Serve a model on the CPU, with data of its own. The log is kept if the server fails."""
    with TemporaryDirectory() as name, NamedTemporaryFile(prefix="aiprod-check-", suffix=".log", delete=False) as log:
        config = Path(name) / "serve_config.yaml"
        make_cpu_config(args, cpus=1).write(config)
        with running_server(config, port=free_port(), log=log, data=Path(name) / "data") as server, Client(server.url) as client:
            yield client
    Path(log.name).unlink()
