"""What architectures on diffusers and transformers share: folders, options, LoRAs, and placing networks on a device."""
