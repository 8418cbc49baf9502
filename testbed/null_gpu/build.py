"""Compile libraries/*.c into one library that is loaded before NVIDIA's and defines the symbols that torch imports from them."""

import hashlib
import re
import shutil
import subprocess
import tempfile
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

SOURCES = Path(__file__).with_name("libraries")
BUILT = Path(__file__).parents[2] / "build" / "null_card"
LIBRARY = "libcuda.so.1"
ALIASES = ("libcuda.so", "libnvidia-ml.so.1")
NVIDIA_NAME = re.compile(r"(__)?cu(da|blas|dnn|fft|rand|solver|sparse|pti|[A-Z])|nvml")  # NVRTC needs no card
# torch and Ray look these up while they run.
NVML_NAMES = (
    "nvmlInit",
    "nvmlInit_v2",
    "nvmlInitWithFlags",
    "nvmlShutdown",
    "nvmlDeviceGetNvLinkRemoteDeviceType",
    "nvmlDeviceGetNvLinkRemotePciInfo_v2",
    "nvmlDeviceGetGpuFabricInfoV",
    "nvmlSystemGetCudaDriverVersion_v2",
)


def build_library() -> Path:
    """Return the folder of the library, which is built once for these sources and this torch."""
    sources = b"".join(file.read_bytes() for file in (*sorted(SOURCES.iterdir()), Path(__file__)))
    folder = BUILT / f"{version('torch')}-{hashlib.sha256(sources).hexdigest()[:12]}"
    if folder.exists():
        return folder
    if not (_package("torch") / "lib/libtorch_cuda.so").exists() or not shutil.which("gcc"):
        raise SystemExit("the null GPU needs Linux, gcc and torch's CUDA build; `make test-cuda` installs the last two")
    BUILT.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=BUILT) as temporary:
        built = Path(temporary, "built")
        built.mkdir()
        _compile(built)
        if not folder.exists():  # another process may have been faster
            built.rename(folder)
    return folder


def _compile(folder: Path) -> None:
    cuda = _package("triton") / "backends/nvidia/include"
    cudnn = _package("nvidia") / "cudnn/include"
    names = _imported_names() | _driver_names(cuda / "cuda.h") | set(NVML_NAMES)
    others = folder / "do_nothing.c"
    others.write_text("".join(f"__attribute__((weak)) long {name}(void) {{ return 0; }}\n" for name in sorted(names)))
    options = ["-O1", "-shared", "-fPIC", f"-I{cuda}", f"-I{cudnn}", f"-Wl,-soname,{LIBRARY}"]
    subprocess.run(["gcc", *options, *SOURCES.glob("*.c"), others, "-o", folder / LIBRARY], check=True)
    for alias in ALIASES:
        (folder / alias).symlink_to(LIBRARY)


def _imported_names() -> set[str]:
    libraries = (_package("torch") / "lib").glob("*.so")
    listed = subprocess.run(["nm", "--dynamic", "--undefined-only", *libraries], check=True, capture_output=True, text=True)
    return {name for name in re.findall(r" U (\w+)", listed.stdout) if NVIDIA_NAME.match(name)}


def _driver_names(header: Path) -> set[str]:
    text = header.read_text()
    return {*re.findall(r"CUDAAPI (cu\w+)\(", text), *re.findall(r"\bcu[A-Z]\w+_v\d\b", text)}


def _package(name: str) -> Path:
    """Return the folder of a package without importing it."""
    spec = find_spec(name)
    assert spec is not None and spec.submodule_search_locations, f"{name} is not installed"
    return Path(next(iter(spec.submodule_search_locations)))
