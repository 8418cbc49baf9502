"""Declare the `remote` architecture, which serves a model by forwarding requests to another server, such as vLLM-Omni.

Its main stage, `engine`, calls that server's `/v1/videos`. Start at `engine.py`; `engines.py` has a row for each kind
of server.
"""

from aiprod_components.architectures.remote.options import RemoteOptions
from aiprod_components.families.architecture import Architecture, Lazy, StageCode
from aiprod_components.families.base import Family
from aiprod_components.stages import PROMPT_ENHANCER

ARCHITECTURE = Architecture[Family](
    name="remote",
    # A model is remote if its config has any of the remote options, such as `url`.
    recognizes=lambda args: not args.keys().isdisjoint(RemoteOptions.names()),
    options=RemoteOptions,
    common_args=("prompt_enhancer", "plugins"),
    # The error for a config that mixes remote options with those of a local model.
    unknown_arg_error="{option} is for models that are served here, and {claimed} for one on another server; leave one of them out",
    make=Lazy(f"{__name__}.family:make"),
    stages={"prompt_enhancer": PROMPT_ENHANCER, "engine": StageCode(f"{__name__}.engine:RemoteEngine")},
    pipelines=("remote",),
)
