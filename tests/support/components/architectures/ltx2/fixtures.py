"""Fixtures: a tiny checkpoint of each version of LTX-2, written once per session when it is needed."""

import json
import shutil
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from aiprod_components.architectures.ltx2 import family as ltx2
from aiprod_components.architectures.ltx2 import text_encoder
from testbed.models.tiny_ltx2 import VERSIONS, make_lora
from tests.support.compiling import captured_only
from tests.support.components.architectures.ltx2.desk import Desk, family_of
from tests.support.parameters import rotate, slow_but
from tests.support.threads import torch_threads
from tests.support.tiny_models import make_folder

# Beside each folder; what the file beside each says of it.
LORAS: dict[str, dict[str, Any] | None] = {
    "distilled": None,
    "edges": {"control": "canny"},
    "dolly": None,
    "pose": {"control": "video", "downscale": 2},
}
FolderOf = Callable[[str], Path]


def one_version_each(cases: Mapping[str, Any]) -> list[Any]:
    """Return parameters (version, case), in which versions take turns. A case that comes again for a further version is slow."""
    return [
        pytest.param(version, cases[name], id=f"{name}-{version}", marks=() if number < len(cases) else pytest.mark.slow)
        for number, (version, name) in enumerate(rotate(VERSIONS, cases))
    ]


ONE_VERSION = slow_but(VERSIONS, "2.3")
"""For tests of what versions have in common."""


@pytest.fixture(scope="module", autouse=True)
def _one_thread() -> Iterator[None]:
    """Networks this small are slower with two; and as many for both sides of a comparison, or sums are made in another order."""
    with torch_threads(1):
        yield


SHORT = 128  # as many tokens as the connectors have registers


@pytest.fixture(scope="module", autouse=True)
def _short_prompts() -> Iterator[None]:
    """An eighth of the tokens, most of which are padding, is an eighth of the work."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(text_encoder, "MAX_TOKENS", SHORT)
        yield


@pytest.fixture(scope="module")
def whole_prompts() -> Iterator[None]:
    """As they are served, for comparisons with other processes."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(text_encoder, "MAX_TOKENS", ltx2.MAX_TOKENS)
        yield


@pytest.fixture(scope="session")
def folder_of(tmp_path_factory: pytest.TempPathFactory) -> FolderOf:
    """`folder_of("2.3")`: to be read, not written to."""

    @cache
    def folder(version: str) -> Path:
        made = make_folder(tmp_path_factory.mktemp("ltx2") / version, version)
        (made.parent / "loras").mkdir()
        for seed, (name, said) in enumerate(LORAS.items(), start=1):
            make_lora(made.parent / f"loras/{name}.safetensors", made, seed=seed)
            if said is not None:
                (made.parent / f"loras/{name}.json").write_text(json.dumps(said))
        return made

    return folder


@pytest.fixture
def copy_of(folder_of: FolderOf, tmp_path: Path) -> FolderOf:
    """A folder to do harm to."""
    return lambda version: shutil.copytree(folder_of(version), tmp_path / version)


@pytest.fixture(scope="session")
def desk(folder_of: FolderOf) -> Callable[..., Desk]:
    """`desk("2.3")`: in float32 unless it is told otherwise, with its LoRAs."""

    @cache
    def made(version: str, **options: Any) -> Desk:
        return Desk(family_of(folder_of(version), **{"precision": "float32", **options}))

    return made


@pytest.fixture(scope="module", autouse=True)
def _no_previews() -> Iterator[None]:
    """Fitting their colours takes a second for each denoiser. test_abilities.py has them."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("aiprod_components.architectures.ltx2.denoiser.fit_colour_map", lambda vae, side: None)
        yield


@pytest.fixture
def uncompiled() -> Iterator[None]:
    with captured_only():
        yield
