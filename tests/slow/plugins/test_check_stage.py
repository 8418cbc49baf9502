"""The public check of a plugin's stage, with its server."""

import pytest

from tests.support.docs.pages import ROOT, read_blocks
from tests.support.plugins import site

__all__ = ["site"]


@pytest.mark.cluster
def test_the_manuals_check_passes_for_its_stage(site):
    blocks = [block.code for block in read_blocks("plugins", (ROOT / "docs/extending/plugins.md").read_text(encoding="utf-8"))]
    (stage,), (check,) = ([code for code in blocks if text in code] for text in ("class Enlarger", "check_stage"))
    site.add("acme", stage)
    exec(check, names := {})
    assert names["test_enlarger"]() is None
