"""Prepare clips, train LoRAs and publish them."""
