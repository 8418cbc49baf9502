# The miniature's reward model, which chooses between drafts. Train it again after a new denoiser or VAE.
# The judge's verdicts on 560 clips are too few to train a network. So the convolutions learn the judge's measures of each frame, and only
# nine weights are fitted to the verdicts.
component: reward
model: {widths: [16, 32, 64], rows: 64, shapes: 6}
schedule: {steps: 4000, learning_rate: 4.0e-3, weight_decay: 0.05, ema_decay: 0.99, checkpoint_every_seconds: 300}
threads: 1
precision: float32
cache: runs/cache
drafts: 400
validation_prompts: 40
draft_steps: 8
batch: 48
crops: [24, 32, 32, 40, 40, 64]
ridge: 0.02
