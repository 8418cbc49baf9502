"""What serving the miniature needs: its weights, the words that it knows, and warnings of what it cannot draw. `lab/` trains it."""

from pathlib import Path

SHIPPED_WEIGHTS = Path(__file__).parent / "weights"
