"""Write the measured quality of the miniature (the demo model) as Markdown.

The metrics become tables for benchmarks/miniature.md. The page docs/quality.md shows contact sheets, which are images with
several frames of a clip side by side. The "judge" is the program in `judge/` that recognizes what a clip shows.
"""

import re
from collections.abc import Callable
from typing import Any

Metrics = dict[str, Any]  # metrics by name, possibly nested

INTRODUCTION = """# Contact sheets of the miniature

Written by `make quality`; do not edit it. These are clips from [the measurement of its quality](../benchmarks/miniature.md),
each with its prompt and the judge's verdict.
"""
# Each of these measurements is one row of the table "Prompt following". The values are the rows' titles.
# "30 + 3 steps" means 30 sampler steps in stage 1, and 3 in stage 2.
PROMPT_FOLLOWING_ROWS = {
    "english": "English, two stages, 30 + 3 steps",
    "unseen_combinations": "shape and colour never rendered together in training",
    "two_objects": "two objects and their relation",
    "patterns": "a pattern behind the object",
    "distilled": "distilled, 8 + 3 steps without guidance",
    "eight_steps": "8 + 3 steps",
    "one_stage": "one stage at 128x128, 30 steps",
}
# The Markdown template of each section. A template's last line formats one table row, and is repeated for each row.
SECTIONS = {
    "reconstruction": """## VAE reconstruction (goal: SSIM ≥ 0.98)

| kind of clip | clips | SSIM | PSNR | attributes right |
| --- | --- | --- | --- | --- |
| {name} | {clips} | {ssim:.4f} | {psnr:.2f} dB | {attributes_right:.1%} |""",
    "following": """## Prompt following (goal: ≥ 97 % of attributes, ≥ 90 % all right)

One object on a plain background, with every attribute stated in the prompt. The judge refuses clips that are not clean (a
wrong outline, a shape that changes, an irregular path). "Legible" counts what it reads in all clips, "right" only in clean
ones, and "all right" is the share of clean clips without any mistake.

| setting | clips | attributes legible | attributes right | all right |
| --- | --- | --- | --- | --- |
| {name} | {clips} | {attributes_legible:.1%} | {attributes_right:.1%} | {all_right:.1%} |""",
    "best_of": """## The best of 4 candidates against one (goal: ≥ 75 % of attributes right)

Guided, 8 + 3 steps, from the same prompts and seeds. The reward model chooses. Times are CPU time, relative to stage 1 for one candidate.

| candidates | clips | attributes legible | attributes right | all right | time of stage 1 | time of `reward` |
| --- | --- | --- | --- | --- | --- | --- |
| {name} | {clips} | {attributes_legible:.1%} | {attributes_right:.1%} | {all_right:.1%} | x {time:.1f} | x {reward_time:.1f} |""",
    "choices": """## The choice between 4 candidates

Attributes right in the candidates of those videos, which are decoded without stage 2: on average, in the chosen one, and in the
best of the four, which no choice can exceed.

| prompts | all candidates | chosen by the denoiser's error | chosen by the reward model | the best one |
| --- | --- | --- | --- | --- |
| {clips} | {any:.1%} | {by_error:.1%} | {chosen:.1%} | {best:.1%} |""",
    "distances": """## Distances on the reward model's features

From the true clips of the same scenes; 0 is equal.
These are not FVD and LPIPS ([Judging](../docs/videos/judging.md#two-folders-of-videos)).
The same network chooses the best of 4, so that row is no independent evidence for the choice.

| videos | clips | Fréchet | perceptual |
| --- | --- | --- | --- |
| {name} | {clips} | {frechet:.3f} | {perceptual:.3f} |""",
    "refinement": """## Stage 2 against bicubic enlargement (goal: better on ≥ 90 % of clips)

A true 64x64 clip is encoded, upsampled, refined and decoded; its rival is the bicubic enlargement of the 64x64 decode; both
are compared with the true 128x128 render. Better means a higher PSNR and a higher SSIM.

| clips | better | PSNR | PSNR of bicubic |
| --- | --- | --- | --- |
| {clips} | {better_than_bicubic:.1%} | {psnr:.2f} dB | {psnr_bicubic:.2f} dB |""",
    "image_to_video": """## Image to video (goals: ≥ 30 dB, ≥ 90 %)

| clips | PSNR of the first frame against the image | motion right |
| --- | --- | --- |
| {clips} | {first_frame_psnr:.2f} dB | {motion_right:.1%} |""",
    "keyframes": """## Keyframes (goal: ≥ 28 dB where they are pinned)

PSNR in dB against the true render; and the largest step between two frames, relative to that of the render.

| clips | first frame | frames 16 and 32 | lowest of these | frames in between | largest step, median |
| --- | --- | --- | --- | --- | --- |
| {clips} | {psnr_of_first:.2f} | {psnr_at_keyframes:.2f} | {lowest_at_a_keyframe:.2f} | {psnr_between:.2f} | {largest_step:.2f} |""",
    "canny": """## Video to video along edges (goal: edge F1 ≥ 0.9)

Edges of the video against those of the reference, within two pixels; and of the same prompts and seeds without one.

| clips | edge F1 | without the reference | colours legible |
| --- | --- | --- | --- |
| {clips} | {edge_f1:.3f} | {edge_f1_without:.3f} | {colours_legible:.1%} |""",
    "paths": """## Following a motion (goal: ≥ 85 % within 2 px; ≥ 10 px away without a control)

The prompt says the opposite of the given motion. The distance from the given path is the mean over a clip's frames, in pixels at 64
rows.

| guidance | clips | within 2 px | median distance |
| --- | --- | --- | --- |
| {name} | {clips} | {near:.1%} | {distance:.1f} px |""",
    "controls": """## Other controls

Videos that follow what another one shows, while their prompt says the opposite motion; and the same without a control.

| control | clips | | goal | with it | without |
| --- | --- | --- | --- | --- | --- |
| {name} | {clips} | {unit} | {goal} | {followed:.4g} | {without:.3g} |""",
    "cameras": """## Camera (goal: right in ≥ 95 %)

The seven moves in turns, by field `camera`, over patterned grounds. The judge reads the move from the ground alone.

| pipeline | clips | camera right | attributes legible | clean clips |
| --- | --- | --- | --- | --- |
| `{name}` | {clips} | {camera_right:.1%} | {attributes_legible:.1%} | {clean:.1%} |""",
    "still_camera": """## No camera asked for (goal: still in ≥ 95 %)

Prompts that name a pattern and no move.

| clips | the ground stands still |
| --- | --- |
| {clips} | {camera_still:.1%} |""",
    "chained": """## Chained extension

Videos of {frames} frames in three chunks: the change between frames at the two joins, and elsewhere.

| clips | both joins below the video's largest other step | largest join / the video's median step, median |
| --- | --- | --- |
| {clips} | {joins_within_range:.1%} | {step_at_joins:.2f} |""",
    "audio_vae": """## Audio VAE (goal: SSIM ≥ 0.95)

| audio clips | SSIM of their log-mel spectrograms |
| --- | --- |
| {clips} | {mel_ssim:.4f} |""",
    "sound": """## Audio in time (goal: ≥ 90 % of bounces within a frame)

Things that bounce: the moments at which the judge sees them touch the floor, against the clicks in the audio. A frame lasts 62 ms.

| a bounce is | clips | bounces | within a frame | median error in frames |
| --- | --- | --- | --- | --- |
| {name} | {clips} | {bounces} | {within_a_frame:.1%} | {median_error:.2f} |""",
    "samplers": """## Samplers ({clips} clips of stage 1)

The error is the root mean square distance from Heun in 100 steps.

| sampler | steps | network calls | error | attributes legible | attributes right |
| --- | --- | --- | --- | --- | --- |
| {name[0]} | {name[1]} | {network_calls} | {error:.4f} | {attributes_legible:.1%} | {attributes_right:.1%} |""",
    "schedulers": """## Schedulers (Euler, {clips} clips of stage 1)

The error is the root mean square distance from Heun in 100 steps.

| scheduler | steps | error | attributes legible | attributes right |
| --- | --- | --- | --- | --- |
| {name[0]} | {name[1]} | {error:.4f} | {attributes_legible:.1%} | {attributes_right:.1%} |""",
    "guiders": """## Guidance ({clips} clips of stage 1, {steps} steps)

| guidance | network calls | attributes legible | attributes right | saturation / the truth's |
| --- | --- | --- | --- | --- |
| {name} | {network_calls} | {attributes_legible:.1%} | {attributes_right:.1%} | {saturation:.2f} |""",
    "upsamplers": """## Upsamplers alone

True clips, encoded, upsampled and decoded, against the true render. The rival resamples what is decoded
at the low size: bicubic in space, the mean of two neighbours in time. The ceiling is the true render, encoded and decoded.

| network | clips | PSNR | ceiling | PSNR of the rival |
| --- | --- | --- | --- | --- |
| {name} | {clips} | {psnr:.2f} dB | {psnr_ceiling:.2f} dB | {psnr_rival:.2f} dB |""",
    "optical_flow": """## Optical flow (goal: ≤ 0.5 px on things that move)

The mean distance between the estimated flow and the exact one, in pixels at 128x128 from one frame to the next, on encoded
clips; and that of a flow of zero.

| kind of clip | clips | error | error of zero |
| --- | --- | --- | --- |
| {name} | {clips} | {error:.2f} | {error_of_zero:.2f} |""",
    "languages": """## Languages (goal: 100 or more, on average ≥ 90 % of English)

{count} languages, on average at {of_english:.1%} of English: attributes legible in {clips} stage-1 clips of the distilled model, with the
same scenes and the same noise in every language. A language model wrote the lexicons, and another read 40 captions of each without
seeing them. No native speakers have checked them.

| of English | languages |
| --- | --- |
| {name:.0%} | {languages} |""",
}
# The unit and the goal of each control's metric.
CONTROLS = {
    "depth": {"unit": "the thing's silhouette, intersection over union", "goal": "0.9"},
    "pose": {"unit": "clips within 1 px and 10° of the poses of a thing that orbits; the prompt says that it stays still", "goal": "1"},
    "pose, turning": {"unit": "the same of a thing that spins, as the prompt says too", "goal": "1"},
    "detail": {"unit": "dB of PSNR; without: what stage 1 sees of the reference, enlarged", "goal": "3 more"},
}
# The rows of a section by name, where there are several.
ROWS: dict[str, Callable[[Metrics], dict[Any, Metrics]]] = {
    "samplers": lambda figures: _by_steps(figures["samplers"]),
    "schedulers": lambda figures: _by_steps(figures["schedulers"]),
    "distances": lambda figures: figures,
    "guiders": lambda figures: figures["settings"],
    "languages": lambda figures: _languages_by_score(figures["languages"]),
    "controls": lambda figures: {name: row | CONTROLS[name] for name, row in figures.items()},
    **dict.fromkeys(("reconstruction", "following", "best_of", "paths", "sound", "cameras", "upsamplers", "optical_flow"), dict),
}
# The measures that have contact sheets, and how these are called.
SHEETS = {
    "english": "the first held-out prompts, nine frames of each",
    "two_objects": "two objects",
    "patterns": "patterns",
    "distilled": "distilled",
    "keyframes": "keyframes at frames 0, 16 and 32",
    "controls": "controls, against the prompt",
    "cameras": "dolly in, dolly out",
    "canny": "along the edges of a reference",
    "chained": "three chunks",
}


def sheet_files(name: str) -> list[str]:
    """Return the files of a measure's contact sheets, below docs/quality."""
    file, count = ("sheet", 6) if name == "english" else (name, 2)
    return [f"{file}_{number}.png" for number in range(1, count + 1)] if name in SHEETS else []


def render_tables(figures: Metrics) -> str:
    """Write the sections that were measured."""
    measured = figures | {"following": {title: figures[name] for name, title in PROMPT_FOLLOWING_ROWS.items() if name in figures}}
    measured["still_camera"] = figures.get("patterns")
    parts: list[str] = []
    for name in SECTIONS:
        parts += [_section(name, measured[name])] if measured.get(name) else []
        parts += [_by_attribute(figures["english"])] if name == "following" and "english" in figures else []
    return "\n".join(parts)


def render_sheets(figures: Metrics) -> str:
    """Write the page with the contact sheets of what was measured."""
    parts = [INTRODUCTION]
    for name in [name for name in SHEETS if name in figures]:
        title = SHEETS[name].capitalize()
        parts += [f"## {title}\n", *(f"![{title}, {number}](quality/{file})\n" for number, file in enumerate(sheet_files(name), 1))]
    return "\n".join(parts)


def _section(name: str, figures: Metrics) -> str:
    head, row = SECTIONS[name].rsplit("\n", 1)
    rows = ROWS[name](figures) if name in ROWS else {"": figures}
    lines = [row.format(name=each, **found) for each, found in rows.items()]
    return re.sub(r"(?<=\d)%", " %", "\n".join([head.format_map(figures), *lines, ""]))


def _by_steps(figures: Metrics) -> dict[tuple[str, str], Metrics]:
    return {(name, steps): row for name, rows in figures.items() for steps, row in rows.items()}


def _languages_by_score(languages: Metrics) -> dict[float, Metrics]:
    fractions = sorted({round(language["of_english"], 2) for language in languages.values()}, reverse=True)
    named = {code: f"{language['name']} ({code})" for code, language in languages.items()}
    return {
        fraction: {"languages": ", ".join(named[c] for c in named if round(languages[c]["of_english"], 2) == fraction)}
        for fraction in fractions
    }


def _by_attribute(english: Metrics) -> str:
    """Write how often each attribute was read in English clips."""
    rows = {"legible": english["legible_by_attribute"], "in clean clips": english["by_attribute"]}
    lines = [["English", *english["by_attribute"]], ["---"] * (1 + len(english["by_attribute"]))]
    lines += [[name, *(f"{100 * fraction:.1f} %" for fraction in fractions.values())] for name, fractions in rows.items()]
    refused = f"\nClips that the judge refused as not clean, in English: {sum(english['refused'].values())}.\n"
    return "".join(f"| {' | '.join(line)} |\n" for line in lines) + refused
