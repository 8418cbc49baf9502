"""Serve Wan at its true widths by plain diffusers, SGLang and AIPROD, and measure them in alternating rounds on the same cores.

python -m benchmarks.rivals --sglang ENV/bin/sglang [--models 1.3b,5b --only sglang,stages,shared --folder FOLDER]

In each round a server makes exact videos and, if it can, fast and upscaled ones. Writes results/rivals_MODEL.json after each model,
if SGLang and AIPROD's shared process are among the servers. benchmarks/sglang.md has the method, all options, and how to install SGLang.
Without --sglang the others are measured.
"""

import json
import math
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any

from aiprod.cli.serving.local_server import interruptible
from benchmarks.measuring import read_options, save
from benchmarks.rivals.client import SHORT, Client
from benchmarks.rivals.equal_work import checked_request, load_references
from benchmarks.rivals.figures import REFERENCE, side_by_side
from benchmarks.rivals.servers import aiprod, plain_diffusers, sglang_version, sglang_with_cache
from benchmarks.rivals.shares import count_work
from benchmarks.rivals.upscaling import upscaled_references
from testbed.instruments.equal_work import SAME, check_frames
from testbed.models.wide_wans import MEASURED, PUBLISHED, Model, Video, write_model
from testbed.servers.programs import Fast, Running

Start = Callable[[Path, Path], AbstractContextManager[Running]]  # takes the model's folder and one for the server
COMPARED = {"sglang", "shared"}  # without which no result is saved


def main() -> None:
    sizes = {"size": "", "frames": 0, "steps": 0, "blocks": 0}  # by default each model's own
    options = read_options(__doc__, sglang="", folder="", only="", models="", repeats=5, many=2, minutes=math.inf, **sizes)
    folder = Path(options.folder or tempfile.mkdtemp(prefix="rivals-")).absolute()
    for name in _choose(options.models, MEASURED, option="--models"):
        deadline = time.monotonic() + 60 * options.minutes
        model = _resize(MEASURED[name], options)
        known = _list_servers(model, options.sglang)
        servers = _choose(options.only, known, option="--only", hint=", and sglang needs --sglang PROGRAM")
        weights = write_model(folder / f"{model.transformer['num_layers']}-blocks", model)
        if not options.repeats:
            load_references(weights, model.video)
            continue
        result = {
            "title": model.title,
            "sglang": options.sglang and sglang_version(Path(options.sglang)),
            "many": options.many,
            "short": asdict(SHORT),
            "work": {"measured": count_work(model), "true size": count_work(PUBLISHED[name])},
            "servers": _measure(model, weights, servers, options, deadline=deadline),
        }
        if servers.keys() >= COMPARED:
            save(f"rivals_{name}", result, packages=("ray", "torch", "diffusers"))
        sys.stdout.write(side_by_side(result))


def _choose(names: str, known: Mapping[str, Any], *, option: str, hint: str = "") -> dict[str, Any]:
    """Return the entries that an option names, or all."""
    chosen = names.split(",") if names else list(known)
    if unknown := set(chosen) - set(known):
        sys.exit(f"{option} has {', '.join(sorted(unknown))}; it takes {', '.join(known)}{hint}")
    return {name: value for name, value in known.items() if name in chosen}


def _resize(model: Model, options: Any) -> Model:
    given = {name: value for name in asdict(model.video) if (value := getattr(options, name))}
    return model.cut_down(blocks=options.blocks or model.transformer["num_layers"], video=replace(model.video, **given))


def _list_servers(model: Model, program: str) -> dict[str, Start]:
    return {
        REFERENCE: partial(plain_diffusers, frame_rate=model.frame_rate),
        **({"sglang": partial(sglang_with_cache, model=model, program=Path(program).absolute())} if program else {}),
        "stages": partial(aiprod, model=model, is_shared=False),
        "shared": partial(aiprod, model=model, is_shared=True),
    }


def _measure(model: Model, weights: Path, servers: Mapping[str, Start], options: Any, *, deadline: float) -> dict[str, Any]:
    """Start and check all servers, and return each one's figures. All but the one that is measured are suspended."""
    references = load_references(weights, model.video)
    clients: dict[str, Client] = {}
    figures: dict[str, Any] = {}
    with interruptible(), ExitStack() as running:
        for name, start in servers.items():
            scratch = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=weights.parent))
            server = running.enter_context(start(weights, scratch))
            clients[name] = Client(server)
            frames = clients[name].fetch_frames(checked_request(model.video))
            figures[name] = {"check": check_frames(frames, references, server=name), **{key: [] for key in _kinds_of_rounds(server)}}
            _report(name, figures[name]["check"])
            if server.fast is not None:
                clients[name].fetch_frames({**checked_request(model.video), **server.fast.fields})  # warms up
            if server.upscaling is not None:
                frames = clients[name].fetch_frames({**checked_request(model.video), **server.upscaling})
                figures[name]["upscaled_check"] = check_frames(frames, upscaled_references(references[SAME]), server=name)
                _report(name, figures[name]["upscaled_check"])
            running.callback(server.resume)  # so that it can shut down
            server.suspend()
        for name in take_turns(list(servers), rounds=options.repeats, deadline=deadline):
            with clients[name].server.awake():
                _take_turn(name, clients[name], figures[name], video=model.video, many=options.many)
        # This comes last: at a second shape SGLang compiles its norms again, for any shape.
        for name, client in clients.items():
            with client.server.awake():
                figures[name]["behind"] = client.time_short_video(behind=model.video)
            _report(name, {"behind": figures[name]["behind"]})
    return figures


def _kinds_of_rounds(server: Running) -> dict[str, Fast | None]:
    """Return how the server is asked for each kind of video that it makes, by the key of their figures. Upscaled ones are fast too."""
    kinds: dict[str, Fast | None] = {"rounds": None}
    if (fast := server.fast) is not None:
        kinds["fast_rounds"] = fast
        if server.upscaling is not None:
            kinds["upscaled_rounds"] = replace(fast, fields={**fast.fields, **server.upscaling})
    return kinds


def _take_turn(name: str, client: Client, figures: dict[str, Any], *, video: Video, many: int) -> None:
    """Add a round of each kind of video to a server's figures. Every other turn takes them in the opposite order."""
    kinds = list(_kinds_of_rounds(client.server).items())
    for key, fast in reversed(kinds) if len(figures["rounds"]) % 2 else kinds:
        figures[key].append(client.time_round(video, many=many, fast=fast))
        _report(f"{name}, {key}", figures[key][-1])


def take_turns(names: list[str], *, rounds: int, deadline: float) -> Iterator[str]:
    """Yield all names for each round, each time beginning with the next. Stop when another round would end after the deadline."""
    for number in range(rounds):
        began = time.monotonic()
        first = number % len(names)
        yield from names[first:] + names[:first]
        ended = time.monotonic()
        if ended + (ended - began) > deadline:
            return


def _report(server: str, figures: Mapping[str, float]) -> None:
    sys.stdout.write(f"{time.strftime('%X')} {server}: {json.dumps(figures)}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
