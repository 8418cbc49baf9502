"""Implement the mathematics of sampling as pure functions: schedules, samplers, guidance, conditioning and noise.

Start with `samplers.py`. All modules use rectified flow (Liu et al. 2022, Lipman et al. 2022): x_sigma = (1 - sigma)
data + sigma noise, and velocity = noise - data.
"""
