"""Define the networks of AIPROD v2: text encoder, backbone, VAEs, upsampler and vocoder. Start with `backbone.py`."""
