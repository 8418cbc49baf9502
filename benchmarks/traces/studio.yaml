# Distilled LTX-2 with sound, by all four personas. `benchmarks.layouts.pools` sets the rate and the length; the shares stay.
name: studio
seconds: 600
seed: 1
classes:
  - name: drafts
    persona: steady
    request: {pipeline: distilled, size: 768x512, num_frames: 97}
    arrival: {kind: poisson, per_second: 0.35}
  - name: clips
    persona: steady
    request: {pipeline: distilled, size: 1280x704, num_frames: 121}
    arrival: {kind: poisson, per_second: 0.3}
  - name: variants
    persona: burst
    request: {pipeline: distilled, size: 768x512, num_frames: 97}
    arrival: {kind: bursts, every: 30, size: 4, within: 2}
  - name: long
    persona: long_video
    request: {pipeline: distilled, size: 1280x704, num_frames: 241}
    arrival: {kind: poisson, per_second: 0.08}
  - name: second thoughts
    persona: cancel_happy
    request: {pipeline: distilled, size: 1280x704, num_frames: 121}
    arrival: {kind: poisson, per_second: 0.04}
    cancels: 0.5
    cancel_after: 3
