"""Explain a missing optional package: name the pip extra that provides it, and the command that installs it."""

import shlex
import sys

# The pip extra that installs each optional package, by the package's import name.
EXTRAS = {
    **dict.fromkeys(("diffusers", "accelerate", "peft", "gguf", "ftfy"), "diffusers"),
    **dict.fromkeys(("torchmetrics", "pandas", "pyarrow", "tensorboardX"), "train"),
    **dict.fromkeys(("locust", "gevent"), "loadtest"),
    "kubernetes": "k8s",
    "psycopg": "postgresql",
    "c2pa": "c2pa",
    "cv2": "interpolation",
    "spandrel": "upscaling",
}


def install_command(extra: str) -> str:
    """Return the command that installs an extra into the running Python, whose pip may not be the first on PATH."""
    return f"{shlex.quote(sys.executable)} -m pip install 'aiprod[{extra}]'"


def explain_import(error: ImportError) -> str:
    """Return the error's message, or the install command if the missing package belongs to an extra."""
    package = (error.name or "").partition(".")[0]
    if not isinstance(error, ModuleNotFoundError) or package not in EXTRAS:
        return str(error)
    return f"this needs {package}; install it with: {install_command(EXTRAS[package])}"
