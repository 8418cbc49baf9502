"""The files that a plugin's options name."""

import shutil

from aiprod.local.model_names import resolve_args
from aiprod_components.architectures import make_family

SOURCE = """
class Options(BaseModel):
    weights: dict[str, list[Path]]
    label: str = ""
plugin = Plugin(options=Options)
"""


def test_paths_become_absolute_however_deep_they_lie(site, tmp_path, monkeypatch):
    site.add("acme", SOURCE)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.pt").touch()
    args = resolve_args("miniature", None, {"plugins": {"acme": {"weights": {"small": ["a.pt"]}, "label": "a.pt"}}})
    assert args["plugins"] == {"acme": {"weights": {"small": [str(tmp_path / "a.pt")]}, "label": "a.pt"}}


def test_a_folder_counts_by_its_content_wherever_it_lies(site, tmp_path):
    def fingerprint(folder):
        return make_family("miniature", plugins={"acme": {"weights": {"small": [str(folder)]}}}).fingerprint

    site.add("acme", SOURCE)
    (first := tmp_path / "first").mkdir()
    (first / "a.pt").write_text("one")
    moved = shutil.copytree(first, tmp_path / "moved")
    assert fingerprint(moved) == fingerprint(first)
    (moved / "a.pt").write_text("other")
    assert fingerprint(moved) != fingerprint(first)


def test_the_fingerprint_covers_a_set_of_files_and_the_packages_other_modules(site, tmp_path):
    def fingerprint():
        site.add("acme", "class Options(BaseModel):\n files: set[Path]\nplugin = Plugin(options=Options)")
        (site.folder / "plugin_acme-1.0.dist-info/top_level.txt").write_text("acme_helper\nplugin_acme\n")
        return make_family("miniature", plugins={"acme": {"files": [str(tmp_path / "a.pt")]}}).fingerprint

    (tmp_path / "a.pt").write_text("one")
    (site.folder / "acme_helper.py").write_text("AMOUNT = 1")
    first = fingerprint()
    (tmp_path / "a.pt").write_text("other")
    second = fingerprint()
    (site.folder / "acme_helper.py").write_text("AMOUNT = 22")
    assert len({first, second, fingerprint()}) == 3


def test_an_option_counts_by_its_value_wherever_that_comes_from(site, monkeypatch):
    def fingerprint(gain, token):
        monkeypatch.setenv("ACME_GAIN", gain)
        monkeypatch.setenv("ACME_TOKEN", token)
        return make_family("miniature", plugins=["acme"]).fingerprint

    source = """
    import os
    from pydantic import SecretStr
    class Options(BaseModel):
        gain: int = Field(default_factory=lambda: int(os.environ["ACME_GAIN"]))
        keys: list[str] = []
        token: SecretStr = Field(default_factory=lambda: SecretStr(os.environ["ACME_TOKEN"]))
    plugin = Plugin(options=Options)
    """
    site.add("acme", source)
    assert fingerprint("0", "a") == fingerprint("0", "a")
    assert len({fingerprint("0", "a"), fingerprint("50", "a"), fingerprint("0", "b")}) == 3


def test_a_mapping_keeps_the_order_that_the_config_has(site):
    site.add("acme", "class Options(BaseModel):\n chain: dict[str, int]\nplugin = Plugin(options=Options)")
    first, second = (
        make_family("miniature", plugins={"acme": {"chain": chain}}) for chain in ({"sharpen": 1, "blur": 2}, {"blur": 2, "sharpen": 1})
    )
    (use,) = first.plugins
    assert list(use.options.chain) == ["sharpen", "blur"]
    assert first.fingerprint != second.fingerprint
