"""Fine-tune an existing model on the user's clips, as a LoRA or in full.

`recipe` has the settings, `planner` decides what a command will do, `run` trains, `flow` has the loss, and `export` saves the
result where the server finds it. Start with `run`.
"""
