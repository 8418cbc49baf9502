"""The option --plugin of the commands. No server starts."""

import json
import shlex
import shutil

import pytest
import yaml

from aiprod import VideoGenerator
from aiprod.cli.main import app
from aiprod.cli.models.named_models import args_of_models
from aiprod.cli.serving import generated_config, local_server, serve
from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod.cli.serving.local_server import ServerError, running_server, unused_gpu_warnings
from aiprod_components.errors import ConfigError
from aiprod_components.media.decode import decode_video
from aiprod_components.miniature import SHIPPED_WEIGHTS
from deployments.config.serve_config import read_config
from tests.support.commands import refused, run

CLASHING = "class Fields(BaseModel):\n    aspect_ratio: int = 1\nplugin = Plugin(fields=Fields)"
COMMANDS = [
    "serve",
    "serve miniature",
    "generate ball",
    "plan ball",
    "fit miniature",
    "capacity --gpus H100 --model miniature",
    "k8s init miniature --gpus H100",
    "doctor --gpu --model miniature",
    "pull miniature",
    "calibrate ball -o table.json",
]


@pytest.fixture(autouse=True)
def _no_server_starts(tmp_path, monkeypatch):
    def stop(*arguments, **options):
        raise ServerError("the server would start now")

    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.setattr(serve, "running_server", stop)
    monkeypatch.setattr(local_server, "_start", stop)
    monkeypatch.setattr(generated_config, "find_gpus", list)


def planned(*words):
    result = run("plan", "a red ball", "--json", *words)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def test_every_command_with_args_takes_plugins():
    from typer.main import get_command

    def below(command):
        yield command
        for name in getattr(command, "commands", ()):
            yield from below(command.commands[name])

    options = [{flag for each in command.params for flag in each.opts} for command in below(get_command(app))]
    assert [("--plugin" in flags) for flags in options if "--arg" in flags] == [True] * 9


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize(("plugin", "said"), [("absent", "'absent' is not installed"), ("clash", "the API has a field aspect_ratio")])
def test_a_plugin_that_cannot_be_used_is_refused_before_anything_is_written(command, plugin, said, site, tmp_path):
    site.add("clash", CLASHING)
    result = run(*command.split(), "--plugin", plugin)
    assert result.exit_code and said in result.stderr
    assert list((tmp_path / "work").iterdir()) == []


def test_a_config_whose_plugin_takes_a_field_of_the_api_does_not_start(site, tmp_path):
    site.add("clash", CLASHING)
    make_cpu_config({"name": "miniature", "plugins": ["clash"]}).write(tmp_path / "config.yaml")
    with pytest.raises(ConfigError, match="the API has a field aspect_ratio"), running_server(tmp_path / "config.yaml", port=None):
        pass


def test_serve_without_a_model_saves_the_demo_model_with_the_plugin_and_its_options(acme, tmp_path):
    (weights := tmp_path / "work/acme.pt").touch()
    result = run("serve", "--plugin", "acme", "--arg", "acme.weights=acme.pt", "--arg", "acme.sizes=[1, 2]", "--save", "saved.yaml")
    assert "would start now" in result.stderr
    config, _ = read_config("saved.yaml")
    assert config.served_args == {"miniature": {"name": "miniature", "plugins": {"acme": {"weights": str(weights), "sizes": [1, 2]}}}}
    assert {"tuner", "sharpener", "stamper"} <= {each.name for each in config.deployments}


def test_a_config_names_its_own_plugins(acme):
    result = run("serve", "--plugin", "acme", "--config", "mine.yaml")
    assert "add `plugins: [acme]` to the args of its models" in refused(result, code=2)


def test_an_option_of_a_plugin_that_is_not_named_is_refused():
    assert "name the plugin acme too" in refused(run("plan", "a ball", "--arg", "acme.weights=x"), code=2)


def test_each_model_gets_its_own_plugins_and_options(site):
    site.add("one", "class Options(BaseModel):\n    level: int\nplugin = Plugin(options=Options)")
    site.add("two", "plugin = Plugin()")
    found = args_of_models(["a=miniature", "b=miniature"], ["a:one.level=1", "b:one.level=2"], plugins=["one", "b:two"])
    assert [args["plugins"] for args in found] == [{"one": {"level": "1"}}, {"one": {"level": "2"}, "two": {}}]
    assert "--plugin c:two is for an unknown model" in refused(run("serve", "miniature", "--plugin", "c:two"), code=2)


def test_generate_runs_a_plugins_stage_in_this_process(example, tmp_path):
    small = ["--pipeline", "ti2vid_one_stage", "--size", "32x32", "--frames", "5", "--steps", "2"]
    result = run("generate", "a red ball", *small, "--plugin", "example", "--set", "enlarge=2", "-o", "ball.mp4")
    assert result.exit_code == 0, result.output
    assert decode_video((tmp_path / "work/ball.mp4").read_bytes()).shape == (5, 64, 64, 3)


@pytest.mark.parametrize("model", ["miniature", "ltx2"])
def test_a_plan_shows_the_plugins_stages(model, acme):
    steps = planned("--model", model, "--plugin", "acme", "--set", "sharpen=true")["steps"]
    assert [step["stage"] for step in steps][-4:] == ["tuner", "vae_decoder", "sharpener", "stamper"]


def test_a_folder_takes_a_plugins_pipeline_after_its_slash(acme):
    shutil.copytree(SHIPPED_WEIGHTS, "mine", copy_function=shutil.copyfile)
    assert planned("--model", "mine/plain", "--plugin", "acme")["pipeline"] == "plain"
    assert VideoGenerator("mine/plain", plugins=["acme"], device="cpu").plan("a red ball")["pipeline"] == "plain"


def test_pull_prints_a_command_with_the_plugin(acme):
    result = run("pull", "miniature", "--plugin", "acme", "--arg", "acme.sizes=[1, 2]")
    assert "aiprod serve miniature --plugin acme --arg 'acme.sizes=[1, 2]'" in " ".join(result.stderr.split())


def test_the_warning_of_an_unused_gpu_names_a_command_that_keeps_the_plugin(acme, tmp_path, monkeypatch):
    monkeypatch.setattr("deployments.machine.has_gpu", lambda: True)
    args = {"name": "miniature", "plugins": {"acme": {"sizes": [3]}}}
    config = make_cpu_config(args).config
    for deployment in config["applications"][0]["deployments"]:
        if deployment["name"] not in ("sharpener", "stamper", "family"):
            deployment["ray_actor_options"]["num_gpus"] = 0.01
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    (warning,) = unused_gpu_warnings(*read_config(tmp_path / "config.yaml"))
    assert "computes sharpener on the CPU" in warning
    run(*shlex.split(warning.rpartition(": aiprod ")[2]), "--save", "saved.yaml")
    assert read_config("saved.yaml")[0].served_args["miniature"] == args
