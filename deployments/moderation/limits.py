"""Decide which moderation labels are refused, by comparing their scores with the operator's thresholds."""

from collections.abc import Mapping


def refused_alone(scores: Mapping[str, float], limits: Mapping[str, float]) -> set[str]:
    """Return the labels whose own score reaches their threshold."""
    return {label for label, limit in limits.items() if scores[label] >= limit}


def refused_together(scores: Mapping[str, float], limits: Mapping[str, float]) -> set[str]:
    """Return the top labels whose scores together reach a threshold, for a classifier with mutually exclusive labels.

    Such scores sum to 1, so a model that wavers between two refused labels gives neither a high score. Each threshold
    is compared with the sum over the labels that are refused at least as strictly.
    """
    highest_first = sorted(limits, key=lambda label: -scores[label])
    refused: set[str] = set()
    for limit in set(limits.values()):
        counted = [label for label in highest_first if limits[label] <= limit]
        total = 0.0
        for count, label in enumerate(counted, 1):
            total += scores[label]
            if total >= limit:
                refused.update(counted[:count])
                break
    return refused
