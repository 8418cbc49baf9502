"""Train and evaluate the miniature, the small model that ships with AIPROD and runs on a CPU.

`world` renders its synthetic training clips, `objectives` trains its networks, `judge` checks what a generated video shows, and
`quality` writes the quality report. Start with `__main__`, which runs a recipe. The server never imports this package.
"""
