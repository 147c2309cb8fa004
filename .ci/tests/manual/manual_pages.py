"""What `.ci/tests/manual/run` and `.ci/tests/manual/programs` share: the pages, their code blocks, and a cluster to run them against."""

import contextlib
import json
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
FENCED = re.compile(r"^ *(?P<fence>`{3,}|~{3,})(?P<kind>[^\n]*)\n(?P<code>.*?)(^ *(?P=fence) *$|\Z)", re.M | re.S)

# For each language: the file that a block is saved as, the command that builds it, and the one that runs it.
PROGRAMS = {
    "python": ("main.py", "", "python main.py"),
    "go": ("main.go", "go build -o main main.go", "./main"),
    "java": ("Main.java", "javac -Xlint:all -Werror -cp '*' Main.java", "java -cp '.:*' Main"),
    "js": ("main.mjs", "", "node --experimental-websocket main.mjs"),
    "ts": ("main.mts", "tsc --module nodenext --target es2022 --strict --skipLibCheck main.mts", "node main.mjs"),
    "sql": ("main.sql", "", 'psql -X -v ON_ERROR_STOP=1 -f main.sql "$DATABASE_URL"'),
}
# Other checks read all blocks of these kinds from these pages.
CHECKED_ELSEWHERE = {
    ("router/GUIDE.md", "rust"),  # the router's test `every_rust_example_of_the_manual_compiles`
    ("router/DATA.md", "rust"),  # the same
    ("router/clients/rust/README.md", "rust,no_run"),  # the client's doctests
    ("router/clients/java/README.md", "java"),  # the client's `check`
}


@dataclass(frozen=True)
class Block:
    page: str
    line: int  # of the opening fence
    kind: str  # the words after it
    code: str

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


def all_pages() -> list[str]:
    return subprocess.check_output(["git", "ls-files", "*.md"], cwd=ROOT, text=True).splitlines()


def blocks(page: str) -> list[Block]:
    text = (ROOT / page).read_text()
    return [
        Block(page, text.count("\n", 0, found.start()) + 1, found["kind"].strip(), textwrap.dedent(found["code"]))
        for found in FENCED.finditer(text)
    ]


def prose(page: Path) -> str:
    """The page without its code blocks, in which a comment would look like a heading."""
    return FENCED.sub("", page.read_text())


@contextlib.contextmanager
def dev_cluster(binary: Path, environment: dict[str, str], *options: str) -> Iterator[str]:
    """Runs `wardlock dev`, and gives its URL."""
    command = [str(binary), "dev", "-o", "json", "--exit-with-stdin", *options]
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as dev:
        if not (ready := dev.stdout and dev.stdout.readline()):
            sys.exit("wardlock dev did not get ready")
        yield json.loads(ready)["url"]
