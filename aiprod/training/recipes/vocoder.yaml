# The miniature's vocoder: the spectrogram of the audio VAE to samples.
# It predicts only magnitudes, because learnt phases sound rough on pure tones.
component: vocoder
model: {sample_rate: 16000, window: 512, hop: 125, bands: 64, width: 160, blocks: 2}
schedule: {steps: 1200, learning_rate: 2.0e-3, ema_decay: 0.995}
threads: 1
sounds: {batch: 8, latents: 33, sounding: 0.8, foreign: 0.5}
compression: 8
blur: 0.05
