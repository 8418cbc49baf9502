"""Write JoyAI-Echo with tiny random weights. Its networks are those of LTX-2.3."""

import json
from pathlib import Path

from aiprod_components.architectures.modular.kinds import ECHO
from testbed.models.tiny_ltx2 import MODELS_23, byte_tokenizer, lively


def write_echo(folder: Path) -> Path:
    """Write a folder that has the text encoder too, as diffusers saves a whole pipeline."""
    write_small_parts(folder)
    for name, build in MODELS_23.items():
        lively(build, name=name, seed=0).save_pretrained(folder / name)
    return folder


def write_small_parts(folder: Path) -> None:
    """Write the tokenizer, and the index as diffusers' converter does: without the parts' classes before their sources."""
    byte_tokenizer().save_pretrained(folder / "tokenizer")
    index: dict[str, object] = {"_class_name": ECHO.pipeline, "_blocks_class_name": "EchoBlocks"}
    for name, kind in {**ECHO.networks, "tokenizer": ("transformers", "GemmaTokenizer")}.items():
        index[name] = [None, None, {"type_hint": kind, "pretrained_model_name_or_path": ".", "subfolder": name}]
    (folder / "modular_model_index.json").write_text(json.dumps(index))
