"""Read and write media files: images, videos and audio.

Untrusted files are decoded by `readers/` in a confined child process (`sandbox/`). `output/` encodes what the models generate.
Start with `uploads.py` for input, and `output/encode.py` for output.
"""
