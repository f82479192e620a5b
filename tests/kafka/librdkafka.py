"""Those of librdkafka's tests that ask something of a broker, most in their quick mode."""

import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import java
from machine import install, run
from outcomes import Outcome, State, excuses
from standalone import standalone

# A name is NUMBER, then /WORDS for the subtests that have them, then @consumer for the group protocol of KIP-848. 0019 and 0039 must
# stay out: they dial fixed ports.
CHOSEN = {
    "produce": "0001 0002 0003 0005 0007 0008 0011 0012 0013 0038 0044 0048 0057 0070 0086 0125",
    "idempotence": "0090 0094",
    "codecs and headers": "0017 0073 0085",
    "fetch": "0014 0022 0026 0036 0041 0042 0067 0077 0082",
    "offsets": "0015 0029 0030 0031 0034 0061/without 0099 0130 0140",
    "times": "0052 0054 0059",
    "groups": "0018 0033 0045 0050 0051 0056 0069 0089 0102 0112 0113 0118 0122 0132",
    "cluster": "0035 0063",
    "transactions": "0098 0129 0137/control_msgs",
}
ADMIN = """CreateTopics DeleteTopics CreatePartitions AlterConfigs IncrementalAlterConfigs DescribeConfigs DeleteRecords ListConsumerGroups
    DescribeConsumerGroups DescribeTopics DescribeCluster DeleteGroups DeleteConsumerGroupOffsets ListOffsets AlterConsumerGroupOffsets
    ListConsumerGroupOffsets"""
COOPERATIVE = """d_change_subscription_add_topic e_change_subscription_remove_topic h_delete_topic k_add_partition l_unsubscribe n_wildcard
    v_commit_during_rebalance x_incremental_rebalances"""
TRANSACTIONS = """misuse_txn basic_producer_txn consumer_producer_txn fenced_txn fatal_idempo_error empty_txn wmark_isolation_level
    abort_control_message"""
# A subtest's name has its line.
SHARED_TRANSACTIONS = """committed_transaction:288 aborted_transaction:362 mixed_transactions:463 control_records_filtered:547
    multi_partition_transactions:635 interleaved_producers:721 mixed_txn_non_txn:810 interval_abort_pattern:1010"""
BY_CONSUMER_PROTOCOL = """0018 0030 0033 0045/do_test_regex 0045/resubscribe_with_regex 0045/many_updates 0050 0056 0069 0089 0102 0113 0118
    0113/k_add_partition 0113/x_incremental_rebalances 0103/consumer_producer_txn"""
TESTS = [
    *(f"0103/{name}" for name in TRANSACTIONS.split()),
    "0061/lag with transactions",
    *(f"0177/{name}: isolation.level=read_{level}" for name in SHARED_TRANSACTIONS.split() for level in ("committed", "uncommitted")),
    *(f"0177/{name}" for name in ("dynamic", "two_groups")),
    *(f"0113/{name}" for name in COOPERATIVE.split()),
    *(f"{name}@consumer" for name in BY_CONSUMER_PROTOCOL.split()),
    *(number for numbers in CHOSEN.values() for number in numbers.split()),
    *(f"0081/do_test_{name}:" for name in ADMIN.split()),
]
# In the quick mode these would pass without having done anything.
IN_FULL = ("0018", "0026", "0045", "0050", "0061", "0082", "0089", "0102", "0103", "0113/", "0122", "0132", "0137", "0177")
# The tests choose by it what they expect of a broker.
RELEASE = "4.0.0"
SHARE_RELEASE = "4.2.0"
# They mostly wait.
AT_ONCE = 16


def suite(work: Path, part: str) -> list[Outcome]:
    source = install("librdkafka") / "source"
    topics = work / "bin/kafka-topics.sh"
    topics.parent.mkdir()
    topics.write_text(f'#!/bin/sh\nexec {shlex.join(java.command("topics"))} "$@"\n')
    topics.chmod(0o755)
    # 0098 also produces with a Java class, which is run from its source.
    run_class = work / "bin/kafka-run-class.sh"
    run_class.write_text(f'#!/bin/sh\nclass=$1\nshift\nexec {shlex.join(java.jvm("java"))} "$CLASSPATH/$class.java" "$@"\n')
    run_class.chmod(0o755)
    with ThreadPoolExecutor(AT_ONCE) as pool:
        return list(pool.map(lambda test: _run(test, source, work), [test for test in TESTS if re.search(part, test)]))


def _run(test: str, source: Path, work: Path) -> Outcome:
    """In a process and on a server of its own: a test that times out kills its process, and some subscribe to others' topics."""
    if any(row.names(test) and row.shows is None for row in excuses("librdkafka")):
        return Outcome(test, State.SKIPPED)
    name, _, protocol = test.partition("@")
    number, _, subtest = name.partition("/")
    directory = work / re.sub("[/: ]", ".", test)
    with standalone(directory, ["--kafka-partitions", 4]) as server:
        (directory / "test.conf").write_text(f"bootstrap.servers={server.kafka}\ntest.timeout.multiplier=3\n")
        (directory / "java").symlink_to(source / "tests/java")
        env = {
            "LD_LIBRARY_PATH": f"{source}/src:{source}/src-cpp",
            "KAFKA_PATH": str(work),
            "BROKERS": server.kafka,
            "TEST_KAFKA_VERSION": SHARE_RELEASE if number == "0177" else RELEASE,
            "TEST_CONSUMER_GROUP_PROTOCOL": protocol or "classic",
            "TESTS": number,
            **({"SUBTESTS": subtest} if subtest else {}),
        }
        # -L leaves out the tests that need no broker.
        flags = ["-L", "-p1"] if test.startswith(IN_FULL) else ["-L", "-p1", "-Q"]
        ran = run([source / "tests/test-runner", *flags], env=env, cwd=directory, limit=900)
        text = re.sub(r"\x1b\[[0-9;]*m", "", ran.text)
        (directory / "test.log").write_text(text)
    if ran.status != 0:
        failures = re.findall(r'^### Test "\d.*\n.*', text, re.MULTILINE)
        return Outcome(test, State.FAILED, "\n".join(failures) or f"{text}\nstatus {ran.status}")
    if re.search(rf"Test {number}\w+ PASSED", text) and (not subtest or re.search(rf"\] \[ .*{subtest}", text)):
        return Outcome(test, State.PASSED)
    return Outcome(test, State.SKIPPED, text)
