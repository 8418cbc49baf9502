"""Implement `aiprod data`, `train` and `publish`: prepare clips, train LoRAs or whole models, and upload them."""
