"""Check what a generated video shows of the miniature's synthetic scenes, by classical image processing. Start with `reader`."""
