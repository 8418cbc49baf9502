"""Provide the fast operations that the networks use: attention, fused kernels, quantized layers and CUDA graphs.

Most have several implementations, and use the fastest one that works on the device. Start at `attention.py`, or at `fused.py`, which pairs
a PyTorch function with its Triton kernel in a `triton_*.py` file.
"""
