"""Check the shapes and types that functions state, at every call. In production that costs nothing.

The checks double the time of a small network. So they run in the tests that are about tensors, and
not in those that repeat the same calls for another purpose.
"""

from pathlib import Path

import jaxtyping

ROOT = Path(__file__).parents[2]
VALUES = ("values", "tensors", "watermarks")
FOLDERS = ("diffusion", "kernels", "media", "models", "lora", "stages", "architectures")
CHECKING_TESTS = (
    *("diffusion/*", "kernels/*", "media/*", "models/*", "quick/components/stages/*"),
    *("test_shapes.py", "test_parity.py", "test_fused_blocks.py", "test_wan_vae.py"),
)


def install_checks() -> None:
    """Call this before the product is imported: a module that is loaded already stays unchecked."""
    shaped = [
        ".".join(file.relative_to(ROOT).with_suffix("").parts)
        for folder in FOLDERS
        for file in ROOT.glob(f"aiprod_components/{folder}/**/*.py")
        if "from jaxtyping import" in file.read_text(encoding="utf-8") and file.stem != "training"
    ]
    values = [f"aiprod_components.{name}" for name in VALUES]
    jaxtyping.install_import_hook([*values, *shaped], "beartype.beartype")


def switch_checks(test_file: Path) -> None:
    is_checking = any(map(test_file.match, CHECKING_TESTS))
    jaxtyping.config.update("jaxtyping_disable", not is_checking)
