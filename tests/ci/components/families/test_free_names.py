"""A folder's content chooses the architecture, so one server has several models of one kind."""

import io
import shutil
from contextlib import nullcontext

import numpy as np
import pytest
import yaml
from PIL import Image

from aiprod import VideoGenerator, VideoSettings
from aiprod.capacity.gpus import find_gpu
from aiprod.cli.models.named_models import args_of_models, build_family, family_args
from aiprod.cli.serving import generated_config, planned_start, rehearsal_process
from aiprod.cli.serving.server_setup import ServerError
from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.lora.trained import publish
from aiprod_components.stages import stages_of
from deployments.config.serve_config import check_config
from deployments.config.settings import SharedArgs
from deployments.replica.replica import SharedReplica
from deployments.service.catalogue import list_models
from deployments.service.parsing.request_reader import RequestReader
from testbed.models.tiny_aiprod import MODEL, write_model
from testbed.servers.api import make_api
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.aiprod.training.fixtures import _own_folders, clips
from tests.support.commands import refused, run
from tests.support.hub import running_hub
from tests.support.tiny_models import make_folder

__all__ = ["_own_folders", "clips"]


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    folder = tmp_path_factory.mktemp("models")
    write_model(folder / "street")
    write_model(folder / "forest", seed=100)
    (folder / "lr=0.1").symlink_to(folder / "street")
    make_folder(folder / "LTX-2.3", "2.3")
    return folder


@pytest.fixture(autouse=True)
def _among_the_models(models, _own_folders, monkeypatch):
    monkeypatch.chdir(models)


@pytest.mark.parametrize(
    ("typed", "names"),
    [
        ("street", "aiprod"),
        ("lr=0.1", "aiprod"),
        ("LTX-2.3", "ltx2"),
        ("street LTX-2.3 miniature", "aiprod ltx2 miniature"),
        ("street ./forest/", "street forest"),
        ("new=street old=forest", "new old"),
        ("aiprod=street forest", "aiprod forest"),
        ("ltx2=LTX-2.3 LTX-2.3", "ltx2 ltx-2.3"),
    ],
)
def test_models_have_their_default_names_unless_these_are_equal_or_chosen(typed, names):
    assert [build_family(args).name for args in args_of_models(typed.split())] == names.split()


@pytest.mark.parametrize("name", ["second", "miniature", "wan2.2-5b", "ltx2.3"])
def test_a_trained_model_keeps_its_defaults_and_loras_under_any_name(name):
    family = make_family(name, weights="street")
    assert (family.name, family.title) == (name, MODEL.title)
    assert family.lora("canny").control == "canny"


def test_ltx2_is_distilled_beside_guided():
    typed = args_of_models(["fast=LTX-2.3", "guided=LTX-2.3"], ["variant=dev", "fast:variant=distilled"])
    assert [(each.name, each.is_distilled) for each in map(build_family, typed)] == [("fast", True), ("guided", False)]


def test_the_miniature_is_the_demo_under_any_name():
    families = [build_family(args) for args in args_of_models(["shapes=miniature", "miniature=street"])]
    listed = list_models(RequestReader({each.name: each for each in families}))["data"]
    assert {each["id"]: each["demo"] for each in listed} == {"shapes": True, "miniature": False}
    assert families[0].lora("depth").control == "depth"


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("street street", "other=street"),
        ("a=street a=forest", "other=forest"),
        ("street forest --model a", "a=street"),
        ("street forest --arg park:cache=0.1", "street, forest"),
        ("api=street", "my-api="),
        ("=street", "NAME=MODEL"),
        ("a=nowhere", "nowhere is not a folder"),
        ("--model a=street --weights forest", "--weights"),
    ],
)
def test_serve_refuses_unclear_names(typed, said):
    assert said in refused(run("serve", *typed.split()), code=2)


@pytest.mark.parametrize(("name", "weights"), [("ltx2", "street"), ("aiprod", "LTX-2.3")])
def test_a_built_in_name_is_refused_for_another_architecture(name, weights):
    with pytest.raises(CheckpointError, match=f"name {name} .*{weights}"):
        make_family(name, weights=weights)


def test_a_missing_folder_is_blamed_instead_of_its_options():
    with pytest.raises(CheckpointError, match="nowhere"):
        make_family("fast", weights="nowhere", variant="distilled")


def offered(config):
    api = next(each for each in config["applications"] if each["name"] == "api")
    return [each["name"] for each in api["args"]["families"]]


@pytest.mark.parametrize(
    ("cards", "options"),
    [(0, []), (1, []), pytest.param(2, ["--pools"], marks=pytest.mark.slow)],
)
def test_serve_makes_one_config_for_all_models(cards, options, tmp_path, monkeypatch):
    def stop(*_, **__):
        raise ServerError("not started")

    def rehearse_here(subject, question, is_urgent):
        return nullcontext(lambda: rehearsal_process.rehearse({"subject": subject, **question}))

    monkeypatch.setattr("aiprod.cli.serving.serve.running_server", stop)
    monkeypatch.setattr(planned_start, "start_rehearsal", rehearse_here)
    monkeypatch.setattr(generated_config, "find_gpus", lambda: [find_gpu("L4")] * cards)
    said = run("serve", "street", "forest", *options, "--save", str(tmp_path / "made.yaml")).stderr
    assert "not started" in said and "failed" not in said
    assert offered(check_config(tmp_path / "made.yaml")) == ["street", "forest"]


@pytest.mark.slow
def test_k8s_init_and_capacity_plan_two_trained_models(models, tmp_path, monkeypatch):
    planned = tmp_path / "planned.yaml"
    run("capacity", "--model", "street", "--model", "forest", "--gpus", "L4:2", "-o", str(planned))
    assert offered(check_config(planned)) == ["street", "forest"]
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("me/street", models / "street")
        hub.publish("me/forest", models / "forest")
        options = ("--gpus", "L4:2", "--trial-stores", "-o", str(tmp_path / "overlay"))
        result = run("k8s", "init", "me/street", "me/forest", *options)
    assert result.exit_code == 0, result.output
    config = yaml.safe_load((tmp_path / "overlay/serve_config.yaml").read_text())
    assert offered(config) == ["street", "forest"]


def test_models_in_one_process_each_make_the_image_that_they_make_alone(tmp_path):
    """Both have a LoRA `distilled`, and get equal requests. Serve is the stand-in."""
    shared = SharedArgs(families=args_of_models(["street", "forest"]))
    families = {args.name: args.make() for args in shared.families}
    api = make_api(tmp_path, RequestReader(families), families=shared.families)
    fields = {"seed": 1, "num_frames": 1, "output_format": "png"}
    cluster = ServeStandIn()
    try:
        replica = SharedReplica(shared, cluster)
        for name, family in families.items():
            cluster.share(name, stages_of(family)).start(replica)
        cluster.start_dispatcher(api.args, slots=1, lease_seconds=600)
        bodies = [{"prompt": "a door", "model": f"{name}/distilled", **fields} for name in families]
        with api.client() as http:
            served = [http.post("/v1/videos/sync", json=body).content for body in bodies]
    finally:
        cluster.shutdown()
    assert served[0] != served[1]
    for name, image in zip(families, served, strict=True):
        with VideoGenerator(f"alone={name}/distilled", device="cpu") as generator:
            alone = generator.generate("a door", VideoSettings(**fields)).data
        assert abs(pixels(image) - pixels(alone)).max() <= 1  # rounding, with other threads


def pixels(image):
    return np.asarray(Image.open(io.BytesIO(image)), dtype=int)


def train_lora(model, clips, folder):
    size = ("size.width=64", "size.height=64", "size.num_frames=9")
    options = ("--model", model, "--trigger", "zorb", "--steps", "2", "--folder", str(folder))
    result = run("train", str(clips), *options, *size, "batch=1", "rank=2", "samples.count=0")
    assert result.exit_code == 0, result.output


def has_lora(model):
    family = build_family(family_args(model, None))
    # A plan names the version.
    return "zorb" in family.loras and family.lora(family.lora("zorb").name).fault is None


def test_a_trained_lora_follows_the_weights_and_not_the_name(clips, tmp_path):
    train_lora("street", clips, tmp_path / "run")
    moved = shutil.copytree("street", tmp_path / "moved")
    assert has_lora("street") and has_lora(f"other={moved}")
    assert not has_lora("forest") and not has_lora("street=forest")


@pytest.mark.slow
def test_a_lora_is_trained_for_ltx2_under_another_name(clips, tmp_path):
    train_lora("guided=LTX-2.3", clips, tmp_path / "run")
    other = make_folder(tmp_path / "other", "2.3")
    assert has_lora("LTX-2.3")
    assert not has_lora(f"fast={other}")


def test_a_models_own_lora_wins_over_a_newer_one_for_its_name(tmp_path):
    family = make_family("aiprod", weights="street")
    for source, key in (("canny", family.lora_keys[-1]), ("flow", "aiprod")):
        (tmp_path / source).mkdir()
        publish(shutil.copy(f"street/loras/{source}.safetensors", tmp_path / source / "zorb.safetensors"), family=key)
    assert family.lora("zorb").control == "canny"


def test_the_run_of_a_denoiser_is_not_taken_for_a_model(tmp_path):
    shutil.copy("street/denoiser.json", tmp_path)
    (tmp_path / "recipe.yaml").write_text("kind: full")
    with pytest.raises(CheckpointError, match="user_config"):
        make_family("full", weights=str(tmp_path))


def test_a_lora_that_a_release_has_published_stays_with_the_name_aiprod(tmp_path):
    publish(shutil.copy("street/loras/distilled.safetensors", tmp_path / "zorb.safetensors"), family="aiprod")
    assert has_lora("street")
    assert not has_lora("forest=forest")
