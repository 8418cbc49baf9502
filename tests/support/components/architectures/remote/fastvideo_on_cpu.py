"""FastVideo's own command line, on a CPU: `python fastvideo_on_cpu.py serve --config FILE`, with a Python that has FastVideo.

Its CPU platform lacks three things, which are set here. They are set on import, since its worker process imports this file again.
"""

import torch
from fastvideo.distributed import parallel_state
from fastvideo.entrypoints.cli.main import main
from fastvideo.platforms.cpu import CpuPlatform


def cpu() -> torch.device:
    return torch.device("cpu")


class AutocastOnCpu(torch.autocast):
    def __init__(self, device_type, *given, **named) -> None:
        super().__init__("cpu", *given, **named)


parallel_state.get_local_torch_device.__code__ = cpu.__code__  # many modules have imported it by now, and it says "mps"
CpuPlatform.get_attn_backend_cls = staticmethod(lambda *given: "fastvideo.attention.backends.sdpa.SDPABackend")
torch.autocast = AutocastOnCpu

if __name__ == "__main__":
    main()
