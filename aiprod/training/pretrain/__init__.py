"""Train a whole model of AIPROD v2 on captioned clips: clips -> parts, one after the other -> a folder that can be served."""
