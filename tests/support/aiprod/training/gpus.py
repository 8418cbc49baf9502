"""A stand-in for a GPU, as torch describes it, and recipes of new models without clips."""

from contextlib import nullcontext

import torch

from aiprod.training.pretrain.parts import REQUIRED
from aiprod.training.pretrain.recipe import apply_user_settings, default_fields


def pretend_gpu(monkeypatch, name, *, free, capability):
    answers = {
        "is_available": lambda: True,
        "device": lambda device: nullcontext(),
        "is_bf16_supported": lambda including_emulation=True: including_emulation or capability >= (8, 0),
        "get_device_name": lambda device=None: name,
        "get_device_capability": lambda device=None: capability,
        "mem_get_info": lambda device=None: (free, free),
    }
    for question, answer in answers.items():
        monkeypatch.setattr(torch.cuda, question, answer)
    monkeypatch.setattr(torch.accelerator, "current_accelerator", lambda check_available=False: torch.device("cuda"))
    monkeypatch.setattr(torch.accelerator, "device_count", lambda: 1)


def pretend_gtx_1070(monkeypatch, *, free=7.4e9):
    pretend_gpu(monkeypatch, "NVIDIA GeForce GTX 1070", free=free, capability=(6, 1))


def new_recipe(new_model, *, at_once=None, optional=(), **user_settings):
    """Return the recipe of a size for a GPU, before it is fitted."""
    fields = default_fields(new_model, {"device": "cuda"}) | {"new_model": new_model, "data": "clips", "output": "model"}
    return apply_user_settings(fields, {part: {"at_once": at_once} for part in (*REQUIRED, *optional)} | user_settings, chosen=())
