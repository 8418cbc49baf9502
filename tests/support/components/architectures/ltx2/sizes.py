"""The published sizes of LTX-2's stages."""

# Gigabytes of LTX-2 2.3 in bfloat16, from docs/models/ltx2.md.
WEIGHTS = {"text_encoder": 31, "vae_encoder": 2.4, "audio_encoder": 0.1, "denoiser": 38, "upsampler": 1, "refiner": 38} | {
    "audio_decoder": 0.3,
    "vae_decoder": 2.4,
}
