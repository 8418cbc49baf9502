"""Run stages without weights, on PyTorch's meta device, to count their memory and their work."""
