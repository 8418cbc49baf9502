"""Measurements of the product; each file says what it measures."""

import os

# For clusters that they start themselves: Ray reads these once, when it is imported. The second keeps all addresses on loopback.
os.environ.setdefault("RAY_AUTH_MODE", "disabled")
os.environ.setdefault("RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER", "0")
