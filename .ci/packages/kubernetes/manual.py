"""The examples of the Kubernetes manual, so that the steps test what a reader copies."""

import re

from shell import ROOT, expect


def examples(title: str) -> list[str]:
    """The code blocks whose first line is a comment that starts with the title."""
    found = re.findall(rf"```[a-z ]+\n(# {title}.*?)```", (ROOT / "deploy/KUBERNETES.md").read_text(), re.S)
    expect(found, f"the manual has the example {title!r}")
    return found
