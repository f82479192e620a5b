"""Fails if a public class, function or property has no comment. With a directory, writes pdoc's pages to it."""

import importlib
import inspect
import sys
from collections.abc import Iterator
from pathlib import Path

import pdoc

MODULES = ["geminga", "geminga.sync", "geminga.serde", "geminga.testing", "geminga.sync.testing"]


def uncommented(module: str) -> Iterator[str]:
    loaded = importlib.import_module(module)
    for name in loaded.__all__:
        item = getattr(loaded, name)
        if not (inspect.isclass(item) or inspect.isfunction(item)) or item.__module__.endswith("_pb2"):
            continue
        if not item.__doc__ or item.__doc__.startswith(f"{name}("):  # a dataclass makes one of its signature
            yield f"{module}.{name}"
        for member, value in inspect.getmembers_static(item) if inspect.isclass(item) else ():
            is_code = inspect.isfunction(value) or isinstance(value, property)
            if is_code and not member.startswith("_") and not value.__doc__:
                yield f"{module}.{name}.{member}"


if __name__ == "__main__":
    if missing := [name for module in MODULES for name in uncommented(module)]:
        sys.exit(f"these need a comment: {', '.join(missing)}")
    if len(sys.argv) > 1:
        # It finds the modules that `geminga` exports by itself.
        pdoc.pdoc("geminga", "geminga.testing", "geminga.sync.testing", output_directory=Path(sys.argv[1]))
