"""An author who answers the questions about a mechanism's route, using only the offered lines."""

import re

import spn

OFFERED = re.compile(r"^ +(role (\w+) : (.+))$", re.MULTILINE)


def list_offered_lines(model):
    """Return each offered line with its role and the names in it, without their indices."""
    helps = (warning.help for warning in model.warnings if warning.code == "W0313")
    return [
        (line, role, set(re.sub(r"\[.*?\]", "", names).split(", ")))
        for text in helps
        for line, role, names in OFFERED.findall(text)
    ]


def parse_with_answers(text, *, signals=(), starts=()):
    """Parse a model, and add the true line for as long as a question is open.

    `signals` are the places that hold no gradients, and `starts` the transitions that begin one.
    """
    while offered := list_offered_lines(model := spn.parse(text)):
        true_lines = [
            line
            for line, role, names in offered
            if (role == "signal" and names <= set(signals))
            or (role, names) == ("start", set(starts))
        ]
        assert true_lines, (text, offered)
        text += f"\n{true_lines[0]}"
    return model
