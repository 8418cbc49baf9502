"""Run stages without weights, on PyTorch's meta device, to count their memory and their work.

Such a dry run is called a rehearsal. Start at `runner.py`.
"""
