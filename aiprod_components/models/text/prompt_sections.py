"""Have a language model rewrite a prompt into the labelled sections that a video model was trained on."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

from aiprod_components.models.text.prompt_style import repair_answer

MARKUP = "*_#`- \t"  # Markdown characters and spaces that a language model puts around labels


@dataclass(frozen=True)
class Section:
    """One section of a prompt."""

    heading: str  # begins the section in the prompt for the video model, such as "overall_soundscape:"
    label: str  # a shorter name, such as "Sounds", with which the language model must begin the section
    instruction: str  # what the language model is asked to write in it


@dataclass(frozen=True)
class PromptForm:
    """The sections of a video model's prompts. Only the first section is required."""

    sections: tuple[Section, ...]

    def is_met_by(self, prompt: str) -> bool:
        """Return whether a prompt is in this form already, judged by whether it has any of the headings."""
        # A heading may go on after its colon, as in "…description: [Shot 1]". Only the part up to the colon must match.
        return any(section.heading.partition(":")[0] + ":" in prompt for section in self.sections)

    def make_instruction(self, prompt: str) -> str:
        lines = "\n".join(f"{section.label}: {section.instruction}" for section in self.sections)
        return (
            "Expand the prompt of a short video with sound. Keep every thing, number, colour, place and movement that it names. "
            "Write in English, but leave spoken words and visible text in their language.\n\n"
            f"Prompt: {' '.join(prompt.split())}\n\nAnswer with these lines alone, each beginning with its label:\n{lines}"
        )

    def read_answer(self, answer: str, *, prompt: str) -> str:
        """Turn the language model's answer into a prompt with headings. Return an empty string if the first section is missing.

        If the answer has no label at all, `repair_answer` extracts the first section from it and from the user's `prompt`.
        """
        labels = "|".join(section.label for section in self.sections)
        answer = answer.rpartition("</think>")[2]  # drop the language model's reasoning
        # `pieces` alternates between a label and the text that follows it.
        _, *pieces = re.split(rf"^[{re.escape(MARKUP)}]*({labels})[*_ ]*:", answer, flags=re.IGNORECASE | re.MULTILINE)
        written = {label.lower(): " ".join(text.split()).strip(MARKUP) for label, text in zip(pieces[::2], pieces[1::2], strict=True)}
        texts = [written.get(section.label.lower(), "") for section in self.sections]
        # A section that only repeats our instruction counts as empty.
        texts = ["" if text == section.instruction else text for text, section in zip(texts, self.sections, strict=True)]
        texts[0] = texts[0] if pieces else repair_answer(answer, prompt=prompt)
        if not texts[0]:
            return ""
        return "\n\n".join(f"{section.heading} {text}" for section, text in zip(self.sections, texts, strict=True) if text)


# The known forms, by the name that `Family.prompt_form` gives. "h3" is that of MiniMax H3.
FORMS: Mapping[str, PromptForm] = {
    "h3": PromptForm(
        (
            Section(
                "integrated_multimodal_description: [Shot 1]",
                "Scene",
                "the visual style, the framing, and then what is seen and said from beginning to end, in about eight sentences",
            ),
            Section("overall_soundscape:", "Sounds", "the sounds of the place and of the action, in two sentences"),
            Section("non_diegetic_music:", "Music", "the instruments and tempo of the background music, or N/A"),
        )
    ),
}
