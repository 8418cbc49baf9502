# The miniature's previews: a linear map from latents to small frames. It is computed in closed form, in two minutes on one core.
# It uses the latents around each corner, which is more accurate than a single latent.
component: preview
model: {latent_channels: 64, patch: 8}
clips:
  - {size: 64, num_frames: 33, count: 160}
  - {size: 128, num_frames: 33, count: 60}
mix: {two_objects: 0.4, patterns: 0.8, cameras: 0.3}
ridge: 1.0e-3
threads: 1
