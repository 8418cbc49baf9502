"""Every way in which a folder of LTX-2 can be wrong is refused when the family is made, naming the file and the way out."""

import json
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.pipelines import PIPELINES, parse_request, pipelines_of
from tests.support.components.architectures.ltx2.damage import WEIGHTS, Harm, in_parts, refusal, told
from tests.support.components.architectures.ltx2.fixtures import FolderOf

SCALED_LAYER = "transformer_blocks.0.attn1.to_q"
UNLOADED = ".*bfloat16"


def without(name: str) -> Harm:
    def harm(folder: Path) -> None:
        path = folder / name
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()

    return harm


def renamed(name: str, other: str) -> Harm:
    def harm(folder: Path) -> None:
        (folder / name).rename(folder / other)

    return harm


def holding(name: str, content: str | bytes) -> Harm:
    def harm(folder: Path) -> None:
        (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)

    return harm


def cut(name: str, keep: Callable[[bytes], bytes]) -> Harm:
    return lambda folder: (folder / name).write_bytes(keep((folder / name).read_bytes()))


def header(content: bytes) -> int:
    """Return the place where the weights begin."""
    return 8 + int.from_bytes(content[:8], "little")


def scaled(name: str, *endings: str) -> Harm:
    def harm(folder: Path) -> None:
        scales = {SCALED_LAYER + ending: torch.ones(1) for ending in endings}
        save_file(load_file(folder / name) | scales, folder / name)

    return harm


INDEX = f"transformer/{WEIGHTS}.index.json"
FURTHER = "a" * 300  # than any file's name may be long


def indexed(places: Any, **more: Any) -> Harm:
    return holding(INDEX, json.dumps({"metadata": {}, "weight_map": places} | more))


def leading(name: str, to: str) -> Harm:
    def harm(folder: Path) -> None:
        (folder / name).unlink(missing_ok=True)
        (folder / name).symlink_to(to)

    return harm


# A file of weights -> what is left of it.
CUT_OFF: dict[str, Callable[[bytes], bytes]] = {
    f"transformer/{WEIGHTS}": lambda content: content[: header(content) // 2],
    "text_encoder/model.safetensors": lambda content: content[:5],
    f"audio_vae/{WEIGHTS}": lambda content: content[:-1],
    f"latent_upsampler/{WEIGHTS}": lambda content: content[: header(content)],
    f"vocoder/{WEIGHTS}": lambda _content: b"",
    f"connectors/{WEIGHTS}": lambda _content: b"Entry not found",
}
# How a JSON file is damaged, which it is, and what is said of it.
DAMAGED: list[tuple[Harm, str, str]] = [
    (holding(f"vae/{WEIGHTS}.index.json", "{}"), f"vae/{WEIGHTS}.index.json", "it has no weight_map"),
    (holding("connectors/config.json", '{"caption_channels": 48'), "connectors/config.json", ".*"),
    (holding("model_index.json", "[]"), "model_index.json", "it is no JSON object"),
    (holding("scheduler/scheduler_config.json", b"\xff\xfe{"), "scheduler/scheduler_config.json", ".*"),
    (holding("vae/config.json", "[" * 100_000), "vae/config.json", ".*"),
    (cut("tokenizer/tokenizer.json", lambda content: content[: len(content) // 2]), "tokenizer/tokenizer.json", ".*"),
    (indexed({"a": 5}), INDEX, "a is in 5, which is no file beside it"),
    (indexed({"a": ["x"]}), INDEX, "a is in ['x'], which is no file beside it"),
    (indexed({"a": f"../vae/{WEIGHTS}"}), INDEX, f"a is in '../vae/{WEIGHTS}', which is no file beside it"),
    (indexed({}), INDEX, "its weight_map is empty"),
    (indexed({"a": "x"}, metadata=None), INDEX, "it has no metadata"),
    *(
        (told(f"{part}/config.json", **fields), f"{part}/config.json", f"{what}, and not {kind}")
        for part, fields, what, kind in (
            ("text_encoder", {"text_config": None}, "text_config is None", "an object"),
            ("text_encoder", {"text_config": {"num_hidden_layers": "2"}}, "num_hidden_layers is '2'", "a whole number"),
            ("connectors", {"video_connector_num_attention_heads": "4"}, "video_connector_num_attention_heads is '4'", "a whole number"),
            ("vae", {"decoder_block_out_channels": None}, "decoder_block_out_channels is None", "a list"),
            ("vae", {"decoder_block_out_channels": 3}, "decoder_block_out_channels is 3", "a list"),
            *(("transformer", {"num_layers": value}, f"num_layers is {value!r}", "a whole number") for value in ("many", None, True, 2.0)),
        )
    ),
]
# What is wrong -> how it comes about, and what is said; {at} is the folder.
HARMS: dict[str, tuple[Harm, str]] = {
    "no index of the pipeline": (
        without("model_index.json"),
        "{at} has no model_index.json",
    ),
    **{
        f"no folder {part}": (without(part), f"{{at}} has no folder {part}")
        for part in (*("scheduler", "tokenizer", "text_encoder", "connectors", "transformer", "vae", "audio_vae", "vocoder"),)
    },
    **{
        f"no config of {part}": (without(f"{part}/config.json"), f"{{at}}/{part}/config.json is missing")
        for part in ("text_encoder", "connectors", "transformer", "vae", "audio_vae", "vocoder", "latent_upsampler")
    },
    "no config of the scheduler": (without("scheduler/scheduler_config.json"), "{at}/scheduler/scheduler_config.json is missing"),
    "no config of the tokenizer": (without("tokenizer/tokenizer_config.json"), "{at}/tokenizer/tokenizer_config.json is missing"),
    "no words of the tokenizer": (
        without("tokenizer/tokenizer.json"),
        "{at}/tokenizer has neither tokenizer.json nor tokenizer.model",
    ),
    "quantized weights of llama.cpp": (
        renamed(f"vae/{WEIGHTS}", "vae/Q4_K_M.gguf"),
        "{at}/vae/Q4_K_M.gguf is a GGUF file",
    ),
    "no weights": (without(f"vae/{WEIGHTS}"), "{at}/vae has no .safetensors file"),
    **{f"little left of {name}": (cut(name, keep), f"{{at}}/{name} is damaged or cut off (.*)") for name, keep in CUT_OFF.items()},
    **{f"{file} {number}: {why}": (harm, f"{{at}}/{file} is damaged ({why})") for number, (harm, file, why) in enumerate(DAMAGED)},
    "a part of the weights that is missing": (
        in_parts(lost="diffusion_pytorch_model-00002-of-00002.safetensors"),
        f"{{at}}/transformer/.*-00002-of-00002.safetensors is missing, which {WEIGHTS}.index.json names",
    ),
    "a part of the weights of another checkpoint": (
        in_parts(misplaced=True),
        f"{{at}}/transformer/.*-of-00002.safetensors has no proj_in.weight, which {WEIGHTS}.index.json says it has",
    ),
    "no index of the parts": (
        in_parts(index=False),
        f"{{at}}/transformer has .*-00001-of-00002.safetensors, but neither {WEIGHTS} nor its index of parts, {WEIGHTS}.index.json",
    ),
    "an index that does not name a part": (
        told("model_index.json", vocoder=[None, None]),
        "{at}/model_index.json does not say what vocoder is",
    ),
    "another model": (
        told("model_index.json", _class_name="LTXPipeline"),
        "{at}/model_index.json is of a LTXPipeline, not of LTX-2",
    ),
    "another model's transformer": (
        told("transformer/config.json", _class_name="LTXVideoTransformer3DModel"),
        "{at}/transformer is a LTXVideoTransformer3DModel, not LTX-2's LTX2VideoTransformer3DModel",
    ),
    "scaled fp8 weights": (
        scaled(f"transformer/{WEIGHTS}", ".weight_scale", ".input_scale"),
        f"{{at}}/transformer/{WEIGHTS} holds scaled fp8 weights ({SCALED_LAYER}.weight_scale), {UNLOADED}",
    ),
    "NVFP4 weights": (
        scaled("text_encoder/model.safetensors", ".weight_scale", ".weight_scale_2"),
        f"{{at}}/text_encoder/model.safetensors holds NVFP4 weights ({SCALED_LAYER}.weight_scale_2), {UNLOADED}",
    ),
    "a text encoder of another width": (
        told("text_encoder/config.json", text_config={"hidden_size": 96}),
        "{at}/text_encoder (width 96) does not belong to {at}/connectors (width 48)",
    ),
    "a text encoder of more layers": (
        told("text_encoder/config.json", text_config={"num_hidden_layers": 7}),
        "{at}/text_encoder (width 8) does not belong to {at}/connectors (width 3)",
    ),
    "connectors of another width": (
        told("connectors/config.json", video_connector_num_attention_heads=8),
        "{at}/connectors (width 1..) does not belong to {at}/transformer (width ..)",
    ),
    "connectors of another width of sound": (
        told("connectors/config.json", audio_connector_num_attention_heads=8),
        "{at}/connectors (width .*) does not belong to {at}/transformer (width ..)",
    ),
    "a byte order mark": (
        holding("vae/config.json", b"\xef\xbb\xbf{}"),
        "{at}/vae/config.json begins with a byte order mark",
    ),
    **{
        f"{name} that cannot be reached": (
            leading(name, FURTHER),
            f"{{at}}/{name} cannot be read (File name too long)",
        )
        for name in ("LICENSE", "README.md", "model_index.json", "transformer_full", "tokenizer/tokenizer.json", f"vae/{WEIGHTS}")
    },
}

# A version, the part that comes from another, which that is, and which it might as well be.
STRANGERS = [
    *(("2.0", part, "2.3", "2.3 or 2.5") for part in ("connectors", "vae", "vocoder")),
    *(("2.3", part, "2.0", "2.0") for part in ("connectors", "vae", "vocoder")),
    *(("2.5", part, "2.0", "2.0") for part in ("connectors", "vae", "vocoder")),
    *((version, "text_encoder", "2.5", "2.5") for version in ("2.0", "2.3")),
    ("2.5", "text_encoder", "2.3", "2.0 or 2.3"),
    ("2.5", "transformer_full", "2.3", "2.3"),
]


def says(message: str, wanted: str) -> bool:
    """`.` stands for any character, and `.*` for any text."""
    pattern = re.escape(wanted).replace(r"\.\*", ".*").replace(r"\.", ".")
    return re.match(pattern, message) is not None


@pytest.mark.parametrize("harm", HARMS)
def test_a_folder_is_refused_for(harm: str, copy_of: FolderOf):
    folder = copy_of("2.3")
    do, said = HARMS[harm]
    do(folder)
    message = refusal(folder)
    assert says(message, said.format(at=folder)), message
    assert "; " in message, "it names no way out"


@pytest.mark.parametrize("weights", ["a" * 5000, "\0x", "~/x", "", "/dev/null"], ids=["too long", "NUL", "a tilde", "nothing", "a device"])
def test_what_is_no_folder_is_refused(weights: str):
    assert "; " in refusal(Path(weights))


def test_a_byte_order_mark_in_what_is_read_here_alone_does_no_harm(copy_of: FolderOf):
    folder = copy_of("2.3")
    for name in ("model_index.json", "scheduler/scheduler_config.json"):
        (folder / name).write_bytes(b"\xef\xbb\xbf" + (folder / name).read_bytes())
    assert make_family("ltx2", weights=str(folder)).title.startswith("LTX-2 2.3, dev")


def test_parts_that_the_index_lists_under_diffusers_itself_are_taken(copy_of: FolderOf):
    index = (folder := copy_of("2.3")) / "model_index.json"
    assert '"ltx2"' in index.read_text()
    index.write_text(index.read_text().replace('"ltx2"', '"diffusers"'))
    assert type(make_family("ltx2", weights=str(folder)).load("vocoder")).__name__ == "LTX2VocoderWithBWE"


def test_everything_that_is_missing_is_named_at_once(copy_of: FolderOf):
    folder = copy_of("2.3")
    for name in ("text_encoder", "vocoder", "latent_upsampler", f"vae/{WEIGHTS}"):
        without(name)(folder)
    assert refusal(folder) == (
        f"{folder} has no folders text_encoder, vocoder; fetch those parts of the checkpoint as well; "
        "pipelines that refine also need latent_upsampler and loras/distilled.safetensors (for a guided checkpoint); "
        f"{folder / 'vae'} has no .safetensors file; fetch the weights of this part of the checkpoint"
    )


def test_all_that_refining_lacks_is_named_at_once(copy_of: FolderOf):
    folder = copy_of("2.3")
    without("latent_upsampler")(folder)
    family = make_family("ltx2", weights=str(folder))
    with pytest.raises(InvalidRequestError) as caught:
        parse_request({"prompt": "a red fox", "pipeline": "distilled"}, family=family).plan(family)
    for said in (family.warning, caught.value.message):
        assert said is not None and "arg upsampler" in said and "the distilled LoRA" in said


@pytest.mark.parametrize(("version", "part", "other", "named"), STRANGERS)
def test_parts_of_two_versions_are_refused_naming_both(
    version: str, part: str, other: str, named: str, copy_of: FolderOf, folder_of: FolderOf
):
    folder = copy_of(version)
    shutil.rmtree(folder / part)
    shutil.copytree(folder_of(other) / part.removesuffix("_full"), folder / part)
    assert says(refusal(folder), f"{folder / 'transformer'} ({version}) .* {folder / part} ({named})")


@pytest.mark.parametrize("version", ["2.0", "2.3", "2.5"])
def test_a_folder_with_nothing_wrong_is_taken_whether_or_not_in_parts(version: str, copy_of: FolderOf):
    folder = copy_of(version)
    in_parts()(folder)
    assert make_family("ltx2", weights=str(folder)).title.startswith(f"LTX-2 {version}")


@pytest.mark.parametrize(
    ("endings", "said"),
    [
        ((), "{file} is a single file; turn it into a diffusers folder with: aiprod convert {file} FOLDER"),
        ((".weight_scale",), f"{{file}} holds scaled fp8 weights (.*), {UNLOADED}"),
        (
            (".weight_scale_2", ".weight_scale"),
            f"{{file}} holds NVFP4 weights (.*), {UNLOADED}",
        ),
    ],
    ids=["in bfloat16", "in scaled fp8", "in NVFP4"],
)
def test_a_single_file_is_refused(endings: tuple[str, ...], said: str, tmp_path: Path):
    file = tmp_path / "ltx-2-19b-dev.safetensors"
    save_file({f"model.diffusion_model.{SCALED_LAYER}{ending}": torch.ones(1) for ending in (".weight", *endings)}, file)
    message = refusal(file)
    assert says(message, said.format(file=file)), message


def test_no_folder_at_all_is_refused(tmp_path: Path):
    assert f"{tmp_path / 'none'} has no model_index.json" in refusal(tmp_path / "none")
    with pytest.raises(CheckpointError, match="ships no weights: name a diffusers folder"):
        make_family("ltx2")


def test_what_is_not_known_is_refused_with_what_is(folder_of: FolderOf):
    assert refusal(folder_of("2.3"), variant="turbo") == "variant 'turbo' of ltx2 is unknown; the variants are dev, distilled"
    assert refusal(folder_of("2.3"), precision="int8").startswith("precision 'int8' is unknown; ")


def test_a_gguf_file_is_refused_by_name(tmp_path: Path):
    (tmp_path / "LTX-2.3-Q4_K_M.gguf").write_bytes(b"GGUF")
    assert "is a GGUF file; name a diffusers folder" in refusal(tmp_path / "LTX-2.3-Q4_K_M.gguf")


def test_the_guided_transformer_is_refused_where_only_the_distilled_one_is(copy_of: FolderOf):
    folder = copy_of("2.5")
    shutil.rmtree(folder / "transformer_full")
    assert says(refusal(folder, variant="dev"), f"{folder} .*transformer_full.*variant: dev")
    assert make_family("ltx2", weights=str(folder)).is_distilled


ONE_STAGE = {"ti2vid_one_stage", "retake", "text_to_audio", "optical_flow"}


def test_a_checkpoint_without_upsampler_serves_what_does_not_refine(copy_of: FolderOf):
    """As LTX-2.3 is published."""
    folder = copy_of("2.3")
    shutil.rmtree(folder / "latent_upsampler")
    family = make_family("ltx2", weights=str(folder), variant="distilled", precision="float32")
    assert set(pipelines_of(family)) == ONE_STAGE
    assert parse_request({"prompt": "a red fox"}, family=family).pipeline == "ti2vid_one_stage"
    with pytest.raises(InvalidRequestError) as caught:
        parse_request({"prompt": "a red fox", "pipeline": "distilled"}, family=family).plan(family)
    assert caught.value.field == "pipeline"
    assert says(caught.value.message, "pipeline distilled.*latent_upsampler.*dg845/LTX-2.3-Spatial-Upsampler-Diffusers.*ti2vid_one_stage")
    assert family.warning is not None and "pipelines that refine are off: they need the folder latent_upsampler" in family.warning


def test_a_guided_checkpoint_without_its_distilled_lora_serves_what_does_not_refine(folder_of: FolderOf):
    family = make_family("ltx2", weights=str(folder_of("2.3")), precision="float32")
    assert set(pipelines_of(family)) == ONE_STAGE
    assert family.warning is not None and "set the family's arg distilled_lora to Lightricks/LTX-2.3/ltx-2.3-22b" in family.warning
    whole = make_family("ltx2", weights=str(folder_of("2.3")), loras=str(folder_of("2.3").parent / "loras"))
    assert set(pipelines_of(whole)) == set(PIPELINES) - {"native", "remote"}


def test_a_stage_starts_without_its_weights_where_others_work_alone(folder_of: FolderOf):
    family = make_family("ltx2", weights=str(folder_of("2.3")), precision="float32")
    with pytest.raises(CheckpointError, match="this stage needs the distilled LoRA"):
        LocalStages(family, device=torch.device("cpu"))["refiner"].run(None, NoProgress())


@pytest.mark.parametrize(("version", "variant"), [("2.3", "distilled"), ("2.5", "dev"), ("2.5", "distilled")])
def test_where_a_distilled_transformer_is_no_lora_is_needed(version: str, variant: str, folder_of: FolderOf):
    family = make_family("ltx2", weights=str(folder_of(version)), variant=variant)
    assert isinstance(family, LTX2Family) and family.refiner_lora is None
