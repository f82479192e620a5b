"""Says which test runs each code block of the manual, and fails if there is a block that none runs.

    python3 tests/manual/tested.py [--list]

examples.py runs every `sh` block that no other test has, and the blocks that preparations.py has a command for.
"""

import sys
from collections.abc import Iterator
from pathlib import PurePosixPath

from blocks import ROOT, Block, Selector, blocks_of, pages, parse
from preparations import BEFORE, USES

RUNNER = "tests/manual/examples.py"
SHARED_PAGES = ("guides/*", "clients/queues", "clients/requests", "clients/transactional-messages")
SDK_TESTS = {
    "python": "sdks/python/tests/test_package.py",
    "go": "sdks/go/install_test.go",
    "java": "sdks/java/src/test/java/io/geminga/ServerTest.java",
    "ts": "sdks/typescript/tests/package.test.ts",
    "rust": "tests/sdks/guides.rs",
}

# The tests that read a block from its page. The first match counts.
ELSEWHERE = {
    **{Selector(f"docs/{page}.md", language): test for page in SHARED_PAGES for language, test in SDK_TESTS.items()},
    Selector("README.md", "python"): SDK_TESTS["python"],
    Selector("docs/clients/python.md", "python"): SDK_TESTS["python"],
    Selector("docs/clients/go.md", "go"): SDK_TESTS["go"],
    Selector("docs/clients/go.md", "sh", "go mod edit"): SDK_TESTS["go"],
    Selector("docs/clients/java.md", "java"): SDK_TESTS["java"],
    Selector("docs/clients/typescript.md", "ts"): SDK_TESTS["ts"],
    Selector("docs/clients/rust.md", "sh", "cargo add --git GEMINGA_GIT_URL geminga-"): "scripts/sdks/rust",
    Selector("docs/clients/rust.md", "rust", "use futures::StreamExt;"): "scripts/sdks/rust",
    Selector("docs/clients/spring.md", "java", "package hello;"): "scripts/sdks/spring",
    Selector("docs/clients/requests.md", "sh"): "tests/cli/requests.rs",
    Selector("docs/clients/amqp.md", "python", "import pika"): "tests/amqp/test_pika.py",
    Selector("docs/clients/rabbitmq-migration.md", "console", "rabbitmq-plugins"): "tests/amqp/test_migration.py",
    Selector("docs/clients/kafka-migration.md", "sh", "kafka-configs.sh"): "tests/kafka/test_moving_logins.py",
    Selector("docs/clients/kafka-migration.md", "sh"): "tests/kafka/test_mirror_maker.py",
    Selector("docs/clients/pulsar.md", "python"): "tests/pulsar/test_python.py",
    Selector("docs/clients/pulsar-migration.md", "sh"): "tests/pulsar/test_migration.py",
    Selector("docs/clients/rocketmq.md", "python"): "tests/rocketmq/connecting.py",
    Selector("docs/operate/cluster.md", "sh"): "tests/cluster/readme.rs",
    Selector("docs/operate/mirrors.md", "sh", "geminga mirror"): "tests/kafka/test_mirror_move.py",
    Selector("docs/operate/sizing.md", "console"): "tests/cli/size.rs",
    Selector("docs/reference/filters.md", "sql"): "broker/records/src/filter/tests.rs",
    Selector("docs/reference/filters.md", "text", "the filter has an error"): "broker/records/src/filter/tests.rs",
    Selector("docs/start.md", "sh"): "tests/cli/readme.rs",
}

# The blocks that do not run as printed, each with its reason.
EXCEPTIONS = {
    Selector("docs/concepts.md", "text", "tenant"): "a diagram",
    Selector(
        "docs/clients/python.md", "sh", "pip install"
    ): f"it has a placeholder; {SDK_TESTS['python']} installs the package",
    Selector(
        "docs/clients/typescript.md", "sh", "(cd sdks"
    ): f"it has placeholders; {SDK_TESTS['ts']} packs and installs the package",
    Selector(
        "docs/clients/java.md", "sh", "mvn install:install-file"
    ): f"it needs a release's files; {SDK_TESTS['java']} uses the jar",
}


def test_of(block: Block) -> str | None:
    for selector, reason in EXCEPTIONS.items():
        if selector.matches(block):
            return f"not run: {reason}"
    for selector, test in ELSEWHERE.items():
        if selector.matches(block):
            # Their patterns miss a block within a list.
            return None if block.is_indented else test
    return RUNNER if block.language == "sh" or any(selector.matches(block) for selector in USES) else None


def faults(blocks: list[Block]) -> Iterator[str]:
    for block in blocks:
        if test_of(block) is None:
            yield f"{block}: no test runs this block: add it to USES in preparations.py, or to ELSEWHERE in tested.py"
    for selector in (*ELSEWHERE, *EXCEPTIONS, *BEFORE, *USES):
        if not any(map(selector.matches, blocks)):
            yield f"no block matches {selector}"
    for selector, test in ELSEWHERE.items():
        page = PurePosixPath(selector.pages)
        if (page.parent.name if page.stem == "*" else page.stem) not in (ROOT / test).read_text():
            yield f"{test} does not read {page}"


def check_the_check() -> None:
    page = "```sh\ntrue\n```\n\n```text\nout\n```\n\n```console\nx\n```\n\n"
    page += "1. Step\n\n   ```go\n   x\n   ```\n\n```\nx\n```\n"
    assert [test_of(block) for block in parse("docs/guides/new.md", page)] == [RUNNER, None, None, None]


if __name__ == "__main__":
    check_the_check()
    every_block = [block for page in pages() for block in blocks_of(page)]
    if sys.argv[1:] == ["--list"]:
        print(*(f"{block}\t{block.language}\t{test_of(block)}" for block in every_block), sep="\n")
    sys.exit("\n".join(faults(every_block)) or None)
