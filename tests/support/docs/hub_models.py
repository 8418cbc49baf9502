"""Put stand-ins for published models on a reader's hub, under their real names."""

import json
import shutil
from pathlib import Path
from tempfile import mkdtemp

from aiprod_components.hub.catalogue import CATALOGUE, DISTILLED_23, UPSAMPLER_23
from tests.support.tiny_models import make_folder, write_echo, write_h3, write_model

SMALL = "--size 64x64 --frames 9"
SHORT = f"{SMALL} --steps 2"


def hub_path(reader, name):
    """Return where to write ORG/NAME[/PATH], or a short name, so that the hub has it."""
    name = CATALOGUE[name].repository if name in CATALOGUE else name
    repository = "/".join(name.split("/")[:2])
    if repository not in reader.hub.commits:
        reader.hub.publish(repository, reader.home / "hub" / repository)
    path = reader.home / "hub" / name
    path.parent.mkdir(parents=True, exist_ok=True)
    return path


def publish_tiny(reader, name):
    """Publish a model with tiny random weights, and the parts that it takes from elsewhere."""
    from testbed.models.tiny_ltx2 import make_lora
    from testbed.models.true_sizes import NAMED

    folder = hub_path(reader, name)
    if name == "minimax-h3":
        write_h3(folder)
    elif name == "joyai-echo":
        _move_gemma(reader, write_echo(folder))
    elif name == "ltx2.5":
        make_folder(folder, "2.5")
    elif name == "ltx2.3":
        make_folder(folder, "2.3")
        make_lora(hub_path(reader, DISTILLED_23), folder)
        (folder / "latent_upsampler").rename(hub_path(reader, f"{UPSAMPLER_23}/latent_upsampler"))
    else:
        write_model(NAMED[name][0], folder)
        for file in folder.glob("transformer*/config.json"):
            config = json.loads(file.read_text())
            if "rope_max_seq_len" in config:  # as published, or the manual's sizes are refused
                file.write_text(json.dumps(config | {"rope_max_seq_len": 1024}))
    return folder


def publish_true_size(reader, *names):
    """Publish models for the planners: their shapes are true, and their weights are holes."""
    from testbed.models.true_sizes import write_true_model

    def tiny(model):
        return write_model(model, Path(mkdtemp(dir=reader.home)))

    for name in names:
        folder = write_true_model(name, hub_path(reader, name), tiny=tiny)
        if name == "joyai-echo":
            _move_gemma(reader, folder)


def _move_gemma(reader, echo):
    gemma = hub_path(reader, CATALOGUE["joyai-echo"].args["text_model"])
    (echo / "text_encoder").rename(gemma)
    shutil.copytree(echo / "tokenizer", gemma, dirs_exist_ok=True)
    shutil.rmtree(echo / "tokenizer")


def make_video(reader, options=SHORT):
    """Ask the reader's server for a video, and return the number of its frames."""
    reader.run(f'aiprod generate "a fox" {options} -o asked.mp4')
    return len(reader.frames("asked.mp4"))
