"""Java programs for tests."""

import os
from collections.abc import Mapping
from pathlib import Path

from machine import install

SHORT_LIVED = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx256m", "-Xlog:disable"]
# Other projects' libraries load native code and use sun.misc.Unsafe. The JVM would warn of both in the output that tests read.
ALLOWED = ["--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow"]
# The output would follow the locale, which a test may not pass on.
UTF_8 = ["-Dstdout.encoding=UTF-8", "-Dstderr.encoding=UTF-8"]


def program(name: str) -> str:
    return str(Path(os.environ["JAVA_HOME"], "bin", name)) if os.environ.get("JAVA_HOME") else name


def jvm(jars: str, *flags: str) -> list[str]:
    """A JVM that takes little CPU and memory, with the jars that `install` has under this name."""
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return [program("java"), *SHORT_LIVED, *ALLOWED, *UTF_8, quiet, *flags, "-cp", f"{install(jars)}/lib/*"]


def properties(file: Path, settings: Mapping[str, object]) -> Path:
    file.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return file
