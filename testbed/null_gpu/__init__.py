"""The null GPU: stand-ins for NVIDIA's libraries, on which torch's CUDA build and Triton's compiler run. It computes nothing.

The allocator, the choice of kernels, the compiler and all sizes are real. Numbers, seconds and cuDNN's engines are not.
"""
