"""Provide what serving the miniature needs: its weights, its vocabulary, and warnings about what it cannot draw.

The miniature is the small demo model that ships with AIPROD. It draws one coloured shape on a simple background.
`aiprod/training/miniature/` trains it.
"""

from pathlib import Path

SHIPPED_WEIGHTS = Path(__file__).parent / "weights"
