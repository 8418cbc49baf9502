"""A family's fingerprint changes with everything that results depend on, and with nothing else."""

import json
import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from itertools import accumulate
from pathlib import Path

import pytest
from safetensors import safe_open

from aiprod_components.architectures import make_family
from aiprod_components.families import fingerprint
from aiprod_components.families.base import Family
from aiprod_components.miniature import SHIPPED_WEIGHTS


@pytest.fixture
def folders(tmp_path: Path) -> Path:
    """Weights, LoRAs and a language model: nobody loads them to take their fingerprint."""
    for name in ("weights/vae.safetensors", "weights/vae.json", "weights/loras/noir.safetensors", "loras/own.safetensors"):
        write(tmp_path / name, name)
    for name in ("llm/config.json", "llm/model.safetensors", "llm/tokenizer/merges.txt"):
        write(tmp_path / name, name)
    return tmp_path


def write(file: Path, content: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(content)


def family_in(folder: Path) -> Family:
    return make_family("miniature", weights=str(folder / "weights"), loras=str(folder / "loras"), prompt_enhancer=str(folder / "llm"))


CHANGES: dict[str, Callable[[Path], object]] = {
    "a byte of the weights": lambda folder: write(folder / "weights/vae.safetensors", "Weights/vae.safetensors"),
    "a network's config": lambda folder: write(folder / "weights/vae.json", "weights/vae.jsoN"),
    "a word of the language model": lambda folder: write(folder / "llm/tokenizer/merges.txt", "llm/tokenizer/merges.TXT"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_another_file_is_another_fingerprint(change: str, folders: Path):
    before = family_in(folders).fingerprint
    CHANGES[change](folders)
    assert family_in(folders).fingerprint != before


def test_loras_do_not_count_since_each_call_has_the_digests_of_its_own(folders: Path):
    before = family_in(folders).fingerprint
    for name in ("weights/loras/noir.safetensors", "loras/own.safetensors", "loras/more.safetensors"):
        write(folders / name, "another")
    assert family_in(folders).fingerprint == before


def test_one_byte_of_a_large_language_model_counts_though_its_time_is_restored(folders: Path):
    os.truncate(file := folders / "llm/model.safetensors", 20_000_000)
    before, status = family_in(folders).fingerprint, file.stat()
    with file.open("r+b") as content:
        content.seek(10_004_321)
        content.write(b"\1")
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert family_in(folders).fingerprint != before


def test_another_key_of_the_invisible_watermark_is_another_fingerprint(monkeypatch: pytest.MonkeyPatch):
    before = make_family("miniature", watermark="invisible").fingerprint
    monkeypatch.setenv("AIPROD_WATERMARK_KEY", "our secret")
    assert make_family("miniature", watermark="invisible").fingerprint != before


@pytest.mark.parametrize(("name", "file"), [("our_mark:make", "our_mark.py"), ("our_marks.logo:make", "our_marks/drawing.py")])
def test_other_code_of_an_own_watermark_is_another_fingerprint(name: str, file: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    write(tmp_path / file, "OPACITY = 0.5")
    monkeypatch.syspath_prepend(tmp_path)
    before = make_family("miniature", watermark=name).fingerprint
    write(tmp_path / file, "OPACITY = 0.9")
    assert make_family("miniature", watermark=name).fingerprint != before


def test_a_tokenizer_beside_the_weights_counts(folders: Path):
    shutil.copy(SHIPPED_WEIGHTS / "text_encoder.safetensors", folders / "weights")
    description = json.loads((SHIPPED_WEIGHTS / "text_encoder.json").read_text())
    description["config"]["tokenizer"] = str(folders / "words")
    write(folders / "weights/text_encoder.json", json.dumps(description))
    write(folders / "words/tokenizer.json", "some words")
    before = family_in(folders).fingerprint
    write(folders / "words/tokenizer.json", "other words")
    assert family_in(folders).fingerprint != before


@pytest.mark.parametrize("place", ["llm/model.safetensors", "llm/tokenizer", "weights/vae.safetensors", "weights", "llm"])
def test_weights_behind_a_link_count(place: str, folders: Path, tmp_path_factory: pytest.TempPathFactory):
    blobs = tmp_path_factory.mktemp("blobs")
    plain = family_in(folders).fingerprint
    target = (folders / place).rename(blobs / Path(place).name)
    (folders / place).symlink_to(target)
    linked = family_in(folders).fingerprint
    file = target if target.is_file() else next(file for file in target.rglob("*") if file.is_file())
    write(file, file.read_text().upper())
    assert plain == linked != family_in(folders).fingerprint


def test_a_link_to_a_folder_above_is_not_followed(folders: Path):
    before = family_in(folders).fingerprint
    (folders / "llm/tokenizer/back").symlink_to(folders / "llm")
    (folders / "llm/itself").symlink_to("itself")
    assert family_in(folders).fingerprint == before


def test_where_the_files_are_and_when_they_came_does_not_matter(folders: Path, tmp_path_factory: pytest.TempPathFactory):
    elsewhere = tmp_path_factory.mktemp("elsewhere")
    files = sorted((file.relative_to(folders) for file in folders.rglob("*") if file.is_file()), reverse=True)
    for file in files:
        write(elsewhere / file, (folders / file).read_text())
    write(elsewhere / "weights/checkpoint.pt", "what training left behind")
    write(elsewhere / "llm/.cache/huggingface/download/config.json.metadata", "when `hf download` fetched it")
    assert family_in(elsewhere).fingerprint == family_in(folders).fingerprint


def test_what_is_loaded_first_does_not_matter():
    one, other = make_family("miniature"), make_family("miniature")
    one.load("upsampler")
    first = one.fingerprint
    other.lora("canny")
    assert other.fingerprint == first == make_family("miniature").fingerprint


def test_every_family_has_its_own_and_a_change_of_its_tables_is_another(folders: Path):
    family = family_in(folders)
    others = [
        make_family("miniature"),
        make_family("aiprod", weights="random"),
        make_family("aiprod", weights=str(folders / "weights")),
        replace(family, name="small"),
        replace(family, chaining=replace(family.chaining, overlap=2)),
        replace(family, attention_blocks=6),
        replace(family, limits=replace(family.limits, max_prompt_bytes=501)),
        replace(family, components={name: part for name, part in family.components.items() if name != "preview"}),
        replace(family, prompt_enhancer=None),
    ]
    assert len({family.fingerprint, *(other.fingerprint for other in others)}) == 1 + len(others)


def test_every_byte_of_the_code_counts(tmp_path: Path):
    for name, argument in (("one", "value"), ("other", "None")):
        write(tmp_path / name / "pipeline.py", f"def reach(value):\n    raise Reached({argument})\n")
    assert fingerprint.digest_of_code(tmp_path / "one") != fingerprint.digest_of_code(tmp_path / "other")


@pytest.fixture
def checkpoint(tmp_path: Path) -> tuple[Path, dict[str, int]]:
    """A file of 2 GB without content on the disk, and where its tensors begin: small ones lie between large ones."""
    sizes = {f"{kind}.{number}": size for number in range(4) for kind, size in (("weight", 500_000_123), ("norm", 64))}
    ends = list(accumulate(sizes.values()))
    entries = {
        name: {"dtype": "U8", "shape": [size], "data_offsets": [end - size, end]}
        for (name, size), end in zip(sizes.items(), ends, strict=True)
    }
    header = json.dumps({"__metadata__": {"format": "pt"}, **entries}).encode()
    with (file := tmp_path / "model.safetensors").open("wb") as content:
        content.write(len(header).to_bytes(8, "little") + header)
        content.truncate(8 + len(header) + ends[-1])
    with safe_open(file, "np") as tensors:
        assert len(tensors.keys()) == len(sizes)
    return file, {name: 8 + len(header) + entry["data_offsets"][0] for name, entry in entries.items()}


def overwrite(file: Path, place: int, size: int) -> None:
    modified = file.stat().st_mtime_ns
    with file.open("r+b") as content:
        content.seek(place)
        content.write(b"\1" * size)
    os.utime(file, ns=(1, modified + 1))


def test_every_tensor_of_a_large_checkpoint_counts(checkpoint):
    file, begins = checkpoint
    digests = {fingerprint.sampled_digest(file)}
    for place in begins.values():
        overwrite(file, place + 10, 1)
        digests.add(fingerprint.sampled_digest(file))
    assert len(digests) == 1 + len(begins)


@pytest.mark.parametrize("place", [3_000_000, 700_000_001, 1_990_000_000])
def test_four_megabytes_count_anywhere_in_a_large_checkpoint(checkpoint, place):
    file, _ = checkpoint
    before = fingerprint.sampled_digest(file)
    overwrite(file, place, 4_000_000)
    assert fingerprint.sampled_digest(file) != before


def test_the_fingerprint_covers_what_stages_execute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def fingerprint_without(name: str) -> str:
        code = tmp_path / f"without {Path(name).stem}"
        for file in {"diffusion/samplers.py", "models/text/languages.toml", "miniature/prompts.py", "pipelines/distilled.py"} - {name}:
            write(code / file, "steps = 8")
        monkeypatch.setattr(fingerprint, "CODE_FOLDER", code)
        return make_family("miniature").fingerprint

    whole = fingerprint_without("")
    assert fingerprint_without("miniature/prompts.py") == fingerprint_without("pipelines/distilled.py") == whole
    assert len({whole, fingerprint_without("diffusion/samplers.py"), fingerprint_without("models/text/languages.toml")}) == 3


def test_another_version_of_torch_is_another_fingerprint_but_another_build_is_not(monkeypatch: pytest.MonkeyPatch):
    def taken_with(torch: str) -> str:
        monkeypatch.setattr(fingerprint, "version", lambda package: torch if package == "torch" else "1.0")
        return make_family("miniature").fingerprint

    assert taken_with("2.12.0+cpu") == taken_with("2.12.0+cu128") != taken_with("2.13.0+cpu")
