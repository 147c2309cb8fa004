"""The examples of the Kubernetes manual, so that the steps test what a reader copies."""

import re

from shell import ROOT, expect


def examples(title: str) -> list[str]:
    """The code blocks whose first line is a comment that starts with the title."""
    pages = "".join(page.read_text() for page in sorted(ROOT.glob("deploy/KUBERNETES*.md")))
    found = re.findall(rf"```[a-z ]+\n(# {title}.*?)```", pages, re.S)
    expect(found, f"the manual has the example {title!r}")
    return found
