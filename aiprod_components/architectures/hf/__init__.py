"""Provide the code shared by the architectures built on Hugging Face's diffusers and transformers: `diffusers`, `ltx2`, `modular`.

It reads model folders, loads weights and LoRAs, and places networks on a device. A "part" is one component of a model folder, such as
`transformer`, `vae` or `tokenizer`. Start at `family.py`.
"""
