"""Files that people write are read alike however they were saved; what is wrong in one is named in one line."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from aiprod.capacity.pools import Pools
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import Traffic
from aiprod.training.miniature.recipe_files import read_recipe
from aiprod.training.miniature.world.grammar import read_lexicon
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.files.config_files import read_json, read_yaml
from aiprod_components.files.text_files import read_text
from aiprod_components.files.written_values import read_model
from deployments.config.serve_config import load_config

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples/capacity/miniature"
# Every kind of file that operators write: a valid one, and how it is read.
KINDS: dict[str, tuple[Path, Callable[[Path], Any]]] = {
    "serve config": (ROOT / "serve_config.yaml", load_config),
    "traffic": (EXAMPLES / "traffic.yaml", lambda path: read_model(path, Traffic)),
    "prices": (EXAMPLES / "pools.yaml", lambda path: read_model(path, Pools)),
    "times": (EXAMPLES / "times.yaml", lambda path: read_model(path, Times)),
    "recipe": (ROOT / "aiprod/training/recipes/preview.yaml", read_recipe),
    "lexicon": (ROOT / "aiprod_components/miniature/lexicon/fr.toml", lambda path: read_lexicon("fr", read_text(path))),
    "pools.yaml": (ROOT / "k8s/overlays/kind/pools.yaml", lambda path: read_model(path, Pools)),
    "result.json": (ROOT / "docs/loadtest/result.json", read_json),
}
ENCODINGS = ("utf-8", "utf-8-sig", "utf-16", "utf-32")


@pytest.mark.parametrize("kind", KINDS)
@settings(max_examples=8, derandomize=True, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    encoding=st.sampled_from(ENCODINGS),
    line_end=st.sampled_from(["\n", "\r\n", "\r"]),
    after=st.sampled_from(["", " ", "\n\n"]),
    spell=st.sampled_from([str.upper, str.title, lambda key: key.replace("_", "-"), lambda key: key.replace("_", " ")]),
)
def test_a_file_is_read_alike_however_it_was_saved(
    kind: str, encoding: str, line_end: str, after: str, spell: Callable[[str], str], tmp_path: Path
) -> None:
    original, read = KINDS[kind]
    saved = tmp_path / original.name
    text = original.read_text(encoding="utf-8") + after
    if saved.suffix == ".yaml":
        text = re.sub(r"(?m)^(\w+)(?=:)", lambda key: spell(key[0]), text)
    saved.write_bytes(text.replace("\n", line_end).encode(encoding))
    assert read(saved) == read(original)


TRAFFIC = """\
name: evening
seconds: 30.5
classes:
  - name: drafts
    request: {num_frames: 33}
    cancels: 0.25
    arrival: {kind: poisson, per_second: 0.125}
"""


@pytest.mark.parametrize(
    ("as_it_is", "as_written"),
    [
        ("seconds: 30.5", "Seconds: 30,5"),
        ("seconds: 30.5", "seconds: '30.5 '"),
        ("cancels: 0.25", "Cancels: 2.5e-1"),
        ("kind: poisson", "kind: Poisson"),
        ("kind: poisson", "Kind: “poisson”"),
        ("per_second: 0.125", "per second: '0,125'"),
        ("per_second: 0.125", "per-second: 0.125"),
        ("    cancels: 0.25", "\u00a0\u00a0\u00a0\u00a0cancels:\u00a00.25"),
    ],
)
def test_what_can_mean_one_thing_only_is_understood(tmp_path: Path, as_it_is: str, as_written: str) -> None:
    assert as_it_is in TRAFFIC
    (tmp_path / "plain.yaml").write_text(TRAFFIC)
    (tmp_path / "written.yaml").write_text(TRAFFIC.replace(as_it_is, as_written), encoding="utf-8")
    assert read_model(tmp_path / "written.yaml", Traffic) == read_model(tmp_path / "plain.yaml", Traffic)


def test_a_list_stays_a_list_with_no_break_spaces_after_its_dashes(tmp_path: Path) -> None:
    (tmp_path / "pasted.yaml").write_text("names:\n\u00a0 -\u00a0one\n  -\u202ftwo\n", encoding="utf-8")
    assert read_yaml(tmp_path / "pasted.yaml").content == {"names": ["one", "two"]}


@pytest.mark.parametrize(
    ("as_it_is", "as_written", "message"),
    [
        ("seconds: 30.5", "seconds: 1,000", r"line 2: seconds: .*got '1,000'.*comma"),
        ("seconds: 30.5", "seconds:", "line 2: seconds has no value"),
        ("name: evening", "name: 2026", r"line 1: name: .*got 2026.*quotes"),
        ("cancels: 0.25", "cancels: 2", r"line 6: classes.0.cancels: .*1, got 2"),
        ("    cancels: 0.25", "\tcancels: 0.25", r"line 6 .*tab.*spaces"),
        ("name: evening", "```yaml\nname: evening", r"line 1 .*Markdown fence"),
        ("name: evening", "name: evening: late", r"line 1 is not YAML.*in quotes"),
        ("{num_frames: 33}", "{num_frames: 33", "line [67] is not YAML"),
        ("name: evening", "name: !secret evening", r"line 1 .*remove the tag"),
        ("evening", "eve\0ning", r"line 1 .*'.x00'; remove"),
        ("name: evening", "name: evening\nname: night", r"lines 1 and 2: the key 'name' is repeated; merge"),
        ("{num_frames: 33}", "{num_frames: 33, 'num_frames': 9}", r"line \d: the key 'num_frames' is repeated"),
        (TRAFFIC, "", "is empty; write its keys"),
        (TRAFFIC, "# later\n", "is empty but for comments"),
    ],
)
def test_a_fault_is_one_line_with_file_line_and_way_out(tmp_path: Path, as_it_is: str, as_written: str, message: str) -> None:
    path = tmp_path / "traffic.yaml"
    path.write_text(TRAFFIC.replace(as_it_is, as_written), encoding="utf-8")
    with pytest.raises(InvalidRequestError, match=message) as caught:
        read_model(path, Traffic)
    assert caught.value.message.startswith(str(path)) and "\n" not in caught.value.message


@pytest.mark.parametrize("read", [load_config, read_text, read_json])
def test_an_old_code_page_is_refused_with_the_way_out(read: Callable[[Path], Any], tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes("a: 1\nb: café\n".encode("cp1252"))
    with pytest.raises((ConfigError, InvalidRequestError), match=r"line 2 is not in UTF-8; save it as UTF-8$"):
        read(tmp_path / "file")


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_utf_16_and_utf_32_need_their_mark(encoding: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes("\ufeffa: 1".encode(encoding))
    assert read_text(tmp_path / "file") == "a: 1"
    (tmp_path / "file").write_bytes("a: 1".encode(encoding))
    with pytest.raises(InvalidRequestError, match="line 1 is not in UTF-8"):
        read_text(tmp_path / "file")


def test_a_key_may_override_a_merged_one(tmp_path):
    (tmp_path / "file").write_text("one: &one {a: 1, b: 1}\ntwo: &two {<<: *one, a: 2}\nthree: {<<: *two, a: 3}\n")
    assert read_yaml(tmp_path / "file").content["three"] == {"a": 3, "b": 1}


def test_a_fault_in_json_names_its_line(tmp_path: Path) -> None:
    (tmp_path / "result.json").write_text('{"rows": [\n  1,\n]}')
    with pytest.raises(InvalidRequestError, match=r"line [23] is not JSON: .*$"):
        read_json(tmp_path / "result.json")


def test_a_recipe_takes_replacements_and_refuses_what_is_none(tmp_path: Path) -> None:
    recipe = ROOT / "aiprod/training/recipes/preview.yaml"
    assert read_recipe(recipe, ["mix.cameras=0.5"])[0].mix.cameras == 0.5
    for wrong in ("steps", "nowhere.steps=7"):
        with pytest.raises(InvalidRequestError, match="replaces nothing"):
            read_recipe(recipe, [wrong])
