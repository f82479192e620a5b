"""Writes the stubs and the exceptions by reason below a directory: `generate.py DIRECTORY`."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = ["geminga/v1", "geminga/admin/v1"]
RETRY = {"safe": "SAFE", "will": "NEVER", "only": "SAME_SEQUENCE"}


def stubs(out: Path) -> None:
    protos = ROOT / "proto/proto"
    for package in PACKAGES:
        shutil.rmtree(out / package, ignore_errors=True)
        (out / package).mkdir(parents=True)
        (out / package / "__init__.py").write_text(f'"""Generated from proto/proto/{package}."""\n')
    files = sorted(str(file) for package in PACKAGES for file in (protos / package).glob("*.proto"))
    outputs = [f"--{kind}_out={out}" for kind in ("python", "pyi", "grpc_python")]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{protos}", *outputs, *files], check=True)
    (out / "geminga/admin/__init__.py").write_text('"""The stubs of the administrators\' API."""\n')


def reasons(out: Path) -> None:
    rows = re.findall(
        r"^\| `(\w+)` \| \w+ \| (\w+).*? \| (.*) \| (.*) \|$", (ROOT / "docs/reference/errors.md").read_text(), re.M
    )
    names = [row[0].title().replace("_", "") for row in rows]
    lines = [
        '"""One exception for each reason. '
        'Generated from docs/reference/errors.md by `scripts/sdks/python generate`."""',
        "",
    ]
    lines += ["from ._errors import Refused, Retry", "", "__all__ = [", *(f'    "{name}",' for name in names), "]"]
    for name, (reason, retry, meaning, advice) in zip(names, rows, strict=True):
        meaning, advice = (text.replace("\\", "\\\\").replace('"', '\\"') for text in (meaning, advice))
        lines += ["", "", f"class {name}(Refused):", f'    """{meaning}"""', ""]
        lines += [f'    reason = "{reason}"', f"    retry = Retry.{RETRY[retry]}"]
        lines += [f'    meaning = "{meaning}"', f'    advice = "{advice}"']
    (out / "geminga/reasons.py").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    stubs(Path(sys.argv[1]))
    reasons(Path(sys.argv[1]))
