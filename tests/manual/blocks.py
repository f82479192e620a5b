"""Finds the code blocks of the README and of the user's manual."""

import re
import textwrap
from dataclasses import dataclass, replace
from pathlib import Path, PurePosixPath

ROOT = Path(__file__).resolve().parents[2]
FENCED = re.compile(r"^( *)(```+|~~~+)([^\n]*)\n(.*?)^ *\2$", re.MULTILINE | re.DOTALL)


@dataclass(frozen=True)
class Block:
    page: str
    line: int
    language: str
    code: str
    is_indented: bool
    # The `text` block right after an `sh` block.
    output: str = ""

    def __str__(self) -> str:
        return f"{self.page}:{self.line}"


@dataclass(frozen=True)
class Selector:
    """The blocks of one language that begin with `start`, on the pages that match a glob."""

    pages: str
    language: str
    start: str = ""

    def matches(self, block: Block) -> bool:
        return (
            PurePosixPath(block.page).full_match(self.pages)
            and block.language == self.language
            and block.code.startswith(self.start)
        )


def pages() -> list[str]:
    names = (str(path.relative_to(ROOT)) for path in sorted(ROOT.glob("docs/**/*.md")))
    return ["README.md", *(name for name in names if not name.startswith("docs/internals/"))]


def parse(page: str, text: str) -> list[Block]:
    found: list[Block] = []
    end = 0
    for match in FENCED.finditer(text):
        indent, _, language, code = match.groups()
        code = textwrap.dedent(code) if indent else code
        if (
            language == "text"
            and found
            and found[-1].language == "sh"
            and not found[-1].output
            and text[end : match.start()].isspace()
        ):
            found[-1] = replace(found[-1], output=code)
        else:
            found.append(Block(page, text.count("\n", 0, match.start()) + 1, language, code, bool(indent)))
        end = match.end()
    return found


def blocks_of(page: str) -> list[Block]:
    return parse(page, (ROOT / page).read_text())
