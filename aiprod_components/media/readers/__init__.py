"""Parse and decode images, videos and audio. This code runs inside the sandbox, without torch."""
