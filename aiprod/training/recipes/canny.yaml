# An in-context LoRA on the miniature's denoiser: video to video along the edges of a reference.
component: canny
model: {latent_channels: 64, width: 192, heads: 4, attention_blocks: 5, convolution_blocks: 3}
start_from: denoiser
schedule: {steps: 300, learning_rate: 1.5e-3, warmup: 0.03, weight_decay: 0.01, ema_decay: 0.997}
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 2000, batch: 24, weight: 1}
captions: {english_share: 0.6, dropout: 0.1, attribute_drop: 0.3}
sigmas: {mean: 0.9, std: 1.2}
given: {first: 0.15, beginning: 0.1, stills: 0}
control: {name: canny, rank: 32, modules: attention_blocks}
