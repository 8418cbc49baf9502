"""Implement the mathematics of sampling as pure functions: schedules, samplers, guidance, conditioning and noise.

Start with `samplers.py`. All modules use rectified flow (Liu et al. 2022, Lipman et al. 2022). The latents at noise
level sigma are (1 - sigma) * data + sigma * noise, and the velocity is noise - data.
"""
