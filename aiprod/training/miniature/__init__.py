"""The miniature's laboratory: its procedural world, the judge of its videos, the objectives that train it, and its quality report.

The server never imports this package.
"""
