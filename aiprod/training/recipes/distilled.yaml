# Latent distillation of the miniature's guided denoiser: 8 steps without guidance for 24 with it, as a LoRA.
component: distilled
teacher: denoiser
schedule: {steps: 650, learning_rate: 1.2e-3, warmup: 0.03, weight_decay: 0.01, ema_decay: 0.998}
threads: 1
rank: 64
modules: "attention|feed_forward|convolution|leave"
cache: runs/cache
size: 64
num_frames: 33
count: 640
held_out: 32
batch: 36
student_steps: 8
pace: 3
mix: {two_objects: 0.15, patterns: 0.15}
english_share: 0.6
pinned_share: 0.2
