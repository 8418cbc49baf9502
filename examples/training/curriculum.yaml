# The denoiser of an AIPROD v2 in five phases, from simple clips to refinement: aiprod train examples/training/curriculum.yaml
#
# Each phase begins with the weights that the one before has left. Every field of a run's recipe.yaml can stand here, for all phases or for one.
# `weights` is a folder with a VAE and a text encoder; where it has no denoiser, a new one is trained. To make such a folder, or a whole new
# model, see docs/training/own-model.md. The batches are the specification's, and fit one card of 80 GB. They have run at the miniature's size alone.
name: aiprod-v2
model: aiprod
weights: weights/
kind: full
size: {width: 384, height: 256}
samples: {prompts: [a ball on a table, a dog runs along a beach at sunset]}

phases:
  # One thing on a plain ground, and a still camera. Much noise teaches where things are and what they look like.
  - name: simple
    data: clips/1-simple/
    batch: 16
    learning_rate: 3.0e-4
    given: {first_frame: 0.0}
    stress: {composition: 0.5}

  # Several things that move and meet. What moves counts up to three times as much as what does not.
  - name: compound
    data: clips/2-compound/
    batch: 12
    learning_rate: 2.0e-4
    stress: {motion: 2.0}

  # Moving cameras, fast and deforming motion, changing light, reflections.
  - name: complex
    data: clips/3-complex/
    batch: 12
    learning_rate: 1.0e-4
    stress: {motion: 1.0, light: 2.0}

  # What goes wrong elsewhere: crowds, hands, text, smoke, water, rare views. Clips with a large error count more.
  - name: edge-cases
    data: clips/4-edge-cases/
    batch: 8
    learning_rate: 5.0e-5
    stress: {hard_clips: 1.0}

  # The best clips alone, by a LoRA, so that the weights keep what they know. Little noise teaches detail.
  - name: refinement
    kind: lora
    data: clips/5-best/
    batch: 4
    learning_rate: 1.0e-4
    rank: 64
    stress: {composition: -0.5}
