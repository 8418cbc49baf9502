"""Models are fetched by their names: the parts that are needed, at one revision, and with a way out of every failure."""

import json
import shutil
from functools import partial
from types import SimpleNamespace

import pytest
import torch
import yaml
from huggingface_hub import constants, file_download, snapshot_download
from safetensors.torch import load_file
from transformers import Qwen3Config, Qwen3ForCausalLM

from aiprod.capacity.gpus import GPUKind
from aiprod.cli.serving import generated_config
from aiprod.cli.serving.local_server import ServerError
from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.families.weight_sizes import resident_bytes
from aiprod_components.stages import make_stage
from deployments.config.settings import FamilyArgs
from testbed.models import tiny_diffusers as models
from tests.support.aiprod.capacity.layouts import made_for
from tests.support.commands import aiprod, weights_in
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.hub import TOKEN, running_hub
from tests.support.published import published
from tests.support.single_files import write_int8, write_scaled

WAN, SHORT = "Wan-AI/Wan2.1-T2V-1.3B-Diffusers", "wan2.1-1.3b"
TRANSFORMER, VAE = (f"{part}/diffusion_pytorch_model.safetensors" for part in ("transformer", "vae"))
CPU = torch.device("cpu")
ASKED = {"num_inference_steps": 1, "guidance_scale": 1}


@pytest.fixture
def hub(folder_of, tmp_path, monkeypatch):
    with running_hub(tmp_path / "cache", monkeypatch) as running:
        running.commit = running.publish(WAN, folder_of("wan-2.1"))
        yield running


def test_the_room_for_tiles_is_the_same_before_and_after_weights_are_fetched(hub):
    before = resident_bytes(Served(WAN).family, "text_encoder")
    make_stage("text_encoder", Served(WAN).family, device=CPU)
    assert resident_bytes(Served(WAN).family, "text_encoder") == before > 0


def test_a_stage_fetches_its_own_weights_and_the_api_none(hub, folder_of):
    served = Served(WAN)
    assert served.read().plan and served.family.fingerprint and weights_in(hub.sent) == []
    assert served.family.title == "Wan 2.1: Wan2.1-T2V-1.3B-Diffusers, float32"
    make_stage("vae_decoder", served.family, device=CPU)
    assert weights_in(hub.sent) == [VAE]
    assert served.make(**ASKED) == Served(folder_of("wan-2.1")).make(**ASKED)


def test_one_variant_is_pulled_and_nothing_that_is_not_served(hub, folder_of, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "published")
    Served(folder).family.load("transformer").save_pretrained(folder / "transformer", variant="bf16", max_shard_size="60KB")
    for other in ("all-in-one.safetensors", "vae/diffusion_pytorch_model.bin", "other/model.safetensors"):
        (folder / other).parent.mkdir(exist_ok=True)
        (folder / other).write_bytes(b"large")
    hub.publish(WAN, folder)
    index = {"metadata": {}, "weight_map": {"proj_out.bias": "never-fetched.safetensors"}}  # of a download that broke off
    (make_family(SHORT).weights / f"{TRANSFORMER}.index.json").write_text(json.dumps(index))
    pulled = aiprod("pull", SHORT)
    assert make_family(SHORT).load("transformer")
    assert pulled.exit_code == 0 and pulled.stderr.endswith(f"serve it with: aiprod serve {SHORT}\n")
    shards = [f"transformer/{file.name}" for file in (folder / "transformer").glob("*bf16*.safetensors")]
    assert len(shards) > 1 and weights_in(hub.sent) == sorted(["text_encoder/model.safetensors", VAE, *shards])


def test_all_replicas_have_the_revision_of_the_start(hub, folder_of):
    args = FamilyArgs(name=SHORT).pinned()
    fingerprint = args.make().fingerprint
    hub.publish(WAN, folder_of("wan-2.2-5b"))
    assert make_family(SHORT).fingerprint == fingerprint
    assert aiprod("pull", SHORT).exit_code == 0
    assert args.weights == f"{WAN}@{hub.commit}" and args.make().fingerprint == fingerprint != make_family(SHORT).fingerprint


def test_a_folder_counts_by_the_files_that_are_loaded(folder_of, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "wan")
    before = make_family("wan", weights=str(folder)).fingerprint
    for unused in ("all-in-one.safetensors", "vae/diffusion_pytorch_model.fp16.safetensors"):
        (folder / unused).write_bytes(b"large")
    assert make_family("wan", weights=str(folder)).fingerprint == before
    (folder / "tokenizer/chat_template.jinja").write_text("{{ messages }}")
    assert make_family("wan", weights=str(folder)).fingerprint != before


def test_a_folder_in_its_authors_layout_is_told_its_twin(tmp_path):
    (tmp_path / "Wan2.2-TI2V-5B").mkdir()
    (tmp_path / "Wan2.2-TI2V-5B/Wan2.2_VAE.pth").touch()
    assert "Wan2.2-TI2V-5B-Diffusers" in aiprod("pull", tmp_path / "Wan2.2-TI2V-5B").stderr


def test_serve_writes_a_config_for_a_name(hub, tmp_path, monkeypatch):
    def refuse(*_, **__):
        raise ServerError("not started")

    monkeypatch.setattr(generated_config, "find_gpus", list)
    monkeypatch.setattr("aiprod.cli.serving.serve.running_server", refuse)
    assert aiprod("serve", WAN, "--arg", "precision=float32", "--save", tmp_path / "made.yaml").stderr.endswith("not started\n")
    family, api = yaml.safe_load((tmp_path / "made.yaml").read_text())["applications"]
    assert [family["args"]] == api["args"]["families"] == [{"name": SHORT, "weights": f"{WAN}@{hub.commit}", "precision": "float32"}]


def test_serve_fetches_no_weights_for_a_server_that_cannot_start(hub, tmp_path, monkeypatch):
    monkeypatch.setattr(generated_config, "find_gpus", list)
    assert "is taken" in aiprod("serve", WAN, "--port", hub.server_port, "--data", tmp_path).stderr and weights_in(hub.sent) == []


def test_without_a_server_and_a_gpu_a_large_download_must_be_asked_for(hub, tmp_path, monkeypatch, caplog):
    make_family(SHORT)  # fetches the configs
    monkeypatch.setattr("aiprod_components.hub.repositories.LARGE_BYTES", 1000)
    monkeypatch.setenv("AIPROD_DEVICE", "cpu")
    words = ("generate", "a fox", "--model", SHORT, "--size", "32x32", "--steps", 1, "-o", tmp_path / "fox.png")
    unasked = aiprod(*words)
    assert unasked.exit_code == 2 and "--local" in unasked.stderr and weights_in(hub.sent) == []
    assert aiprod(*words, "--local").exit_code == 0
    assert f"GB of {WAN}" in caplog.text


def test_fit_and_plan_fetch_configs_alone(hub):
    fitted = aiprod("fit", WAN, "--size", "32x32", "--frames", "1", "--json")
    assert [stage["stage"] for stage in json.loads(fitted.stdout)["stages"]] == ["text_encoder", "denoiser", "vae_decoder", "optical_flow"]
    assert json.loads(aiprod("plan", "a fox", "--model", SHORT, "--json").stdout)["size"] == "832x480" and weights_in(hub.sent) == []


def test_loras_and_single_files_have_names_too(hub, folder_of, tmp_path):
    (more := tmp_path / "more").mkdir()
    for name in ("styles/noir", "other/large"):
        write_lora(more / f"{name}.safetensors", Served(folder_of("wan-2.1")).family)
    write_scaled(more / "other/fp8.safetensors", load_file(folder_of("wan-2.1") / TRANSFORMER))
    hub.publish("some/files", more)
    served = Served(WAN, loras="some/files/styles", transformer="some/files/other/fp8.safetensors")
    assert served.make(**ASKED, loras=[{"name": "noir"}]) != served.make(**ASKED)
    assert weights_in(hub.sent) == ["other/fp8.safetensors", "styles/noir.safetensors", "text_encoder/model.safetensors", VAE]
    with pytest.raises(CheckpointError, match="such as some/files/other"):
        Served(WAN, loras="some/files")


def test_an_int8_file_is_counted_by_its_header(hub, folder_of, tmp_path):
    file, _ = write_int8(tmp_path / "more", load_file(folder_of("wan-2.1") / TRANSFORMER))
    hub.publish("some/int8", tmp_path / "more")
    named, here = (Served(WAN, transformer=each).family for each in ("some/int8/int8.safetensors", file))
    assert named.quantized_bytes("transformer") == here.quantized_bytes("transformer") > 0
    assert weights_in(hub.sent) == []


def test_loras_are_fetched_by_the_denoiser_alone_and_planned_alike_everywhere(hub, folder_of, tmp_path):
    (files := tmp_path / "files").mkdir()
    for seed, noise in enumerate(("high", "low")):
        write_lora(files / f"Seko-4steps/{noise}_noise_model.safetensors", Served(folder_of("wan-2.1")).family, seed=seed)
    (files / "Seko-4steps/low_noise_model.json").write_text(json.dumps({"flow_shift": 7}))
    (files / "Seko-4steps/cut.safetensors").write_bytes(b"cut")
    hub.publish("some/loras", files)
    api, asked = Served(WAN, loras="some/loras/Seko-4steps"), {"loras": [{"name": "low_noise_model"}]}
    call, cut = api.call(**asked), api.family.loras["cut"]
    assert (call.num_inference_steps, call.schedule.flow_shift) == (4, 7) and "not a whole safetensors file" in cut.fault
    make_stage("text_encoder", api.family, device=CPU)
    assert weights_in(hub.sent) == ["text_encoder/model.safetensors"]
    make_stage("denoiser", api.family, device=CPU)
    assert {"Seko-4steps/high_noise_model.safetensors", "Seko-4steps/low_noise_model.safetensors"} <= set(hub.sent)
    later = Served(WAN, loras="some/loras/Seko-4steps")
    assert later.call(**asked) == call and later.family.fingerprint == api.family.fingerprint
    assert api.make(**asked) == later.make(**asked) == Served(WAN, loras=str(files / "Seko-4steps")).make(**asked)
    assert [*make_family(SHORT, loras="some/loras/Seko-4steps/high_noise_model.safetensors").loras] == ["high_noise_model"]


@pytest.mark.parametrize("args", [{"name": SHORT}, {"name": "miniature"}], ids=str)
def test_a_helper_model_is_fetched_by_its_stage_alone(args, hub, tmp_path):
    words = Qwen3ForCausalLM(Qwen3Config(**models.QWEN))
    for part in (words, models.qwen_tokenizer()):
        part.save_pretrained(tmp_path / "words")
    hub.publish("some/words", tmp_path / "words")
    made = partial(make_family, **args, prompt_enhancer="some/words")
    fingerprint = made().fingerprint
    make_stage("vae_decoder", made(), device=CPU)
    assert "model.safetensors" not in hub.sent
    make_stage("prompt_enhancer", made(), device=CPU)
    assert "model.safetensors" in hub.sent and made().fingerprint == fingerprint
    hub.publish("some/words", tmp_path / "words")
    assert made().fingerprint == fingerprint
    assert aiprod("pull", "some/words").exit_code == 0
    assert made().fingerprint != fingerprint


def test_a_cache_from_another_machine_is_served_offline(hub, folder_of, tmp_path, monkeypatch):
    assert aiprod("pull", SHORT).exit_code == 0
    moved = (tmp_path / "cache").rename(tmp_path / "on the server")
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(moved))
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    assert Served(SHORT).make(**ASKED) == Served(folder_of("wan-2.1")).make(**ASKED)


def test_what_another_program_has_fetched_is_served_offline(hub, folder_of, tmp_path, monkeypatch):
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "published")
    shutil.copy(folder / VAE, folder / VAE.replace(".safetensors", ".bf16.safetensors"))
    (folder / "README.md").write_text("A model.")
    hub.publish(WAN, folder)
    snapshot_download(WAN, ignore_patterns=["*.md", "*.bf16.*"])
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    assert make_family(SHORT).load("vae")


def test_loras_that_were_pulled_are_served_offline(hub, folder_of, tmp_path, monkeypatch):
    write_lora(tmp_path / "files/noir.safetensors", Served(folder_of("wan-2.1")).family)
    hub.publish("some/loras", tmp_path / "files")
    assert aiprod("pull", WAN, "--arg", "loras=some/loras").exit_code == 0
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    assert Served(WAN, loras="some/loras").make(**ASKED, loras=[{"name": "noir"}])


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("Wan-AI/Wan2.1-T2V-1.3B-Difusers", f"did you mean {WAN}?"),
        ("me/private", "`hf auth login`"),
        (f"{WAN}@v9", "no such revision"),
        (f"{WAN}/vae", "no model_index.json"),
        ("wan2.2", "such as wan2.2-5b"),
    ],
)
def test_a_wrong_name_says_what_to_do(name, message, hub):
    refused = aiprod("pull", name)
    assert refused.exit_code in (1, 2) and message in refused.stderr


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["loras=/absent"], "is not a folder"),
        (["tiling=never", "tiling=auto"], "gives tiling twice"),
        (["colour=red"], "--arg colour is unknown"),
    ],
)
def test_wrong_args_are_refused(args, message, hub):
    refused = aiprod("pull", WAN, *(word for arg in args for word in ("--arg", arg)))
    assert refused.exit_code == 2 and message in refused.stderr


def test_no_config_counts_on_a_saving_that_an_arg_rules_out(folder_of):
    made = partial(made_for, [GPUKind("L4", 24)], "wan", weights=str(folder_of("wan-2.1")), sizes={"denoiser": 57e9})
    assert made().config["applications"][0]["args"]["families"][0]["offload"] == "group"
    with pytest.raises(ServerError, match="too small; leave out --arg offload"):
        made(offload="none")


def test_a_gated_model_comes_with_a_token(hub, monkeypatch):
    hub.gated.add(WAN)
    assert f"terms at {hub.url}/{WAN}" in aiprod("pull", WAN).stderr
    monkeypatch.setenv("HF_TOKEN", TOKEN)
    assert aiprod("pull", WAN).exit_code == 0


def test_an_interrupted_pull_keeps_the_whole_files(hub, monkeypatch):
    monkeypatch.setattr(file_download, "time", SimpleNamespace(sleep=lambda seconds: None))
    hub.broken.add(TRANSFORMER)
    assert "try again, which keeps the files that are whole" in aiprod("pull", WAN).stderr
    hub.broken.clear()
    hub.sent.clear()
    assert aiprod("pull", WAN).exit_code == 0 and hub.sent == [TRANSFORMER]


def test_a_disk_without_room_is_said_before_any_weights_come(hub, monkeypatch):
    make_family(SHORT)
    monkeypatch.setattr(shutil, "disk_usage", lambda folder: SimpleNamespace(free=1000))
    assert "room for 0.0 GB" in aiprod("pull", WAN).stderr and weights_in(hub.sent) == []


def test_offline_what_was_pulled_is_served_and_the_rest_refused(hub, monkeypatch):
    make_family(SHORT)
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    for name in (WAN, "wan2.2-5b"):
        assert "HF_HUB_OFFLINE is set" in aiprod("pull", name).stderr
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
    aiprod("pull", WAN)
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    assert Served(WAN).make(**ASKED)


@pytest.mark.slow
def test_a_small_model_comes_from_the_real_hub():
    folder = published("facebook/dinov2-small")
    assert json.loads((folder / "config.json").read_text())["hidden_size"] == 384 and (folder / "model.safetensors").stat().st_size > 8e7
