"""Overlays as `aiprod k8s init` writes them, for tiny models on a stand-in hub."""

from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod_components.hub.catalogue import CATALOGUE
from tests.support.tiny_models import write_model

TINY = {"wan2.2-5b": "wan-2.2-5b", "wan2.1-1.3b": "wan-2.1"}
SMALL_VIDEO = ("--size", "64x64", "--frames", "5", "--steps", "2")
SMALL_REQUEST = (
    "--request=size=64x64",
    "--request=num_frames=5",
    "--request=num_inference_steps=2",
)


def publish(hub, name, folder):
    """Publish a tiny model under a name of the catalogue, and return its repository."""
    hub.publish(CATALOGUE[name].repository, write_model(TINY[name], folder / name))
    return CATALOGUE[name].repository


def k8s(*words):
    return CliRunner().invoke(app, ["k8s", *map(str, words)], catch_exceptions=False)


def init(folder, *words):
    result = k8s("init", *words, *SMALL_REQUEST, "--output", folder)
    assert result.exit_code == 0, result.output
    return folder
