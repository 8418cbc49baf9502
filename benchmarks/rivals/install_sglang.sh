#!/bin/sh
# Install SGLang from PyPI into a new environment that sees the packages of the active one, AIPROD's.
set -eu
target=${1:?name a folder outside the repository for the new environment}
packages='import sysconfig; print(sysconfig.get_path("purelib"))'

python -m venv --without-pip "$target"
site=$("$target/bin/python" -c "$packages")
python -c "$packages" > "$site/aiprod.pth"
# SGLang has no wheel for Python 3.14. Its compiled modules serve language models, so the wheel for 3.13 does.
python -m pip install --no-deps --python-version 3.13 --only-binary :all: --target "$target/wheel" sglang==1.0.2
mv "$target"/wheel/sglang* "$site"
{ echo "#!$(cd "$target" && pwd)/bin/python"; tail -n +2 "$target/wheel/bin/sglang"; } > "$target/bin/sglang"
chmod +x "$target/bin/sglang"
rm -r "$target/wheel"
"$target/bin/python" -m pip install --no-deps apache-tvm-ffi==0.1.11 compressed-tensors==0.18.0 torchvision==0.29.2 \
  addict blake3 cache-dit==1.5.3 cloudpickle httpcore httpx imageio imageio-ffmpeg loguru meteorjson msgspec opencv-python-headless orjson \
  partial_json_parser pybase64 setproctitle torchao xxhash zstandard
# These two lines name operators that PyPI's torchvision cannot load beside a torch for CPUs.
sed -i '/^@torch.library.register_fake/d' "$site/torchvision/_meta_registrations.py"
