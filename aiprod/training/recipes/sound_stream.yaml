# The miniature's sound beside the pictures, first round: it learns to follow them. sound_stream_listening.yaml continues from it.
# Bounces click and pitch is height, so a small network learns the audio from the denoiser's hidden states, and leaves the images
# unchanged. Video is denoised ahead of audio, so what is seen is settled when the audio is decided.
component: sound_stream
model:
  sound: {latent_channels: 32, width: 128, heads: 4, attention_blocks: 4, convolution_blocks: 0, periods: [0.125, 20.0]}
  video_width: 192
  bridge_width: 96
  lag: 4.0
start_from: null
listening: false
schedule: {steps: 650, learning_rate: 1.5e-3, ema_decay: 0.998}
threads: 1
cache: runs/cache
clips:
  - {size: 64, num_frames: 33, count: 2800, batch: 36, weight: 4, mix: {motions: [bounces, moves left, moves right, moves up, moves down]}}
  - {size: 64, num_frames: 33, count: 800, batch: 36, weight: 1}
captions: {english_share: 0.5, dropout: 0.1, attribute_drop: 0.3}
sigmas: {mean: 0.3, std: 1.3}
given: 0.35
apart: 0.15
bouncing: 0.6
