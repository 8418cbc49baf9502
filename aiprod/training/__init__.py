"""Train video models on the user's own clips.

`finetune` adapts an existing model, and `pretrain` trains a new one from scratch. Both run the loop in `engine/loop.py`. `data`
reads and caches clips, `objectives` has each network's loss, `estimate` predicts memory and time, and `on_ray` spreads a run
over workers. `miniature` trains the small model that ships with AIPROD, by the files in `recipes/`.
"""
