"""Threads, signals, exit, clocks, and servers that stop."""

import asyncio
import gc
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import TIMEOUT, Server, eventually, executable, program, publish, run, standalone, stored

import geminga
from geminga.sync import Client


def test_threads_do_not_grow_with_clients_streams_or_messages(server: str, topic: str) -> None:
    source = """
        import threading
        wide = TOPIC + "-wide"
        clients = [geminga.sync.Client(SERVER) for _ in range(3)]
        clients[0].admin.create_topic(wide, segments=8)
        parts = []
        for number, client in enumerate(clients):
            parts += [client.consumer(wide, f"s{number}", start="earliest"), client.producer(wide)]
            for key in range(500):
                parts[-1].enqueue("value", key=str(key))
            for _ in range(500):
                parts[-2].receive().accept(wait=False)
        print(threading.active_count())
    """
    assert run(source, server, topic) == "3\n"  # the program's, the SDK's, and gRPC's poller; and it exits unclosed


def test_a_connection_carries_at_most_a_hundred_streams(client: Client, topic: str) -> None:
    wide = client.admin.create_topic(f"{topic}-wide", segments=26).name
    readers = [client.reader(wide) for _ in range(4)]
    client.producer(wide).send("for all", segment=25)
    assert [reader.receive(TIMEOUT).segment for reader in readers] == [25] * 4
    assert max(connection.users for connection in client._inner._session.connections._pool) == 100


def test_ctrl_c_ends_a_wait_for_messages_and_the_consumer_leaves(client: Client, server: str, topic: str) -> None:
    publish(client, topic, 1)
    source = """
        import signal
        signal.signal(signal.SIGINT, signal.default_int_handler)
        with geminga.sync.Client(SERVER) as client, client.consumer(TOPIC, "work", start="earliest") as consumer:
            for message in consumer:
                print("holding", flush=True)
    """
    command = [sys.executable, "-c", program(source, server, topic)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as worker:
        assert worker.stdout is not None and worker.stdout.readline() == b"holding\n"
        worker.send_signal(signal.SIGINT)
        assert worker.communicate(timeout=TIMEOUT)[1].endswith(b"KeyboardInterrupt\n")
    with client.consumer(topic, "work") as consumer:
        assert consumer.receive(TIMEOUT).attempt == 1


@pytest.mark.parametrize("closed", ["consumer", "client"])
def test_a_signal_handler_may_close_wherever_it_interrupts(
    client: Client, server: str, topic: str, closed: str
) -> None:
    publish(client, topic, 1)
    source = f"""
        import faulthandler, signal
        faulthandler.dump_traceback_later(20, exit=True)
        def split(delivery, split=geminga._inbox.split):
            signal.raise_signal(signal.SIGTERM)
            return split(delivery)
        geminga._inbox.split = split
        with geminga.sync.Client(SERVER) as client, client.consumer(TOPIC, "work", start="earliest") as consumer:
            signal.signal(signal.SIGTERM, lambda *_: {closed}.close())
            for message in consumer:
                print(message.offset)
    """
    assert run(source, server, topic) == "0\n"


def test_a_signal_handler_that_would_wait_for_the_call_it_interrupts_gets_an_error(server: str, topic: str) -> None:
    source = """
        import faulthandler, signal
        faulthandler.dump_traceback_later(20, exit=True)
        def handle(*_):
            for call in (producer.flush, lambda: producer.enqueue("inner"), client.admin.list_topics):
                try:
                    call()
                except RuntimeError:
                    print("refused")
        signal.signal(signal.SIGTERM, handle)
        geminga._outbox.key_hash = lambda key: signal.raise_signal(signal.SIGTERM) or 0
        with geminga.sync.Client(SERVER) as client, client.producer(TOPIC) as producer:
            print(producer.send("outer", key="key").offset)
    """
    assert run(source, server, topic) == "refused\n" * 3 + "0\n"


@pytest.mark.parametrize("call", ["client.admin.list_topics", "transaction.commit", "transaction.abort"])
def test_a_call_that_is_refused_in_a_signal_handler_starts_nothing(server: str, topic: str, call: str) -> None:
    source = f"""
        import faulthandler, signal, unittest.mock
        faulthandler.dump_traceback_later(20, exit=True)
        runtime = geminga._runtime.runtime
        def handle(*_):
            with unittest.mock.patch.object(runtime, "submit", wraps=runtime.submit) as submit:
                try:
                    {call}()
                except RuntimeError:
                    print("refused after", submit.call_count, "requests")
        signal.signal(signal.SIGTERM, handle)
        geminga._outbox.key_hash = lambda key: signal.raise_signal(signal.SIGTERM) or 0
        with geminga.sync.Client(SERVER) as client, client.producer(TOPIC) as producer:
            with client.transaction() as transaction:
                producer.send("outer", key="key")
                transaction.commit()
    """
    assert run(source, server, topic) == "refused after 0 requests\n"


def test_an_exit_handler_may_close_a_producer(client: Client, server: str, topic: str) -> None:
    source = """
        import atexit
        producer = geminga.sync.Client(SERVER).producer(TOPIC)
        atexit.register(producer.close)
        producer.enqueue("last words")
    """
    run(source, server, topic)
    assert stored(client, topic) == [b"last words"]


def test_threads_share_a_producer_and_each_keeps_its_order(client: Client, topic: str) -> None:
    with client.producer(topic, memory_bytes=20_000) as producer, ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda who: [producer.enqueue(f"{who} {n}") for n in range(500)], "abcd"))
    values = [value.decode() for value in stored(client, topic)]
    for who in "abcd":
        assert [value for value in values if value[0] == who] == [f"{who} {n}" for n in range(500)]


def test_a_consumer_that_is_dropped_lets_go_of_its_subscription(client: Client, topic: str) -> None:
    publish(client, topic, 1)
    client.consumer(topic, "work", start="earliest").receive(TIMEOUT)
    gc.collect()
    with client.consumer(topic, "work") as consumer:
        assert consumer.receive(TIMEOUT).value == b"0"


def test_a_wall_clock_that_jumps_fails_nothing(client: Client, topic: str, monkeypatch: pytest.MonkeyPatch) -> None:
    now = time.time()
    with client.consumer(topic, "work", start="earliest", settings=geminga.Settings("shared")) as consumer:
        for jump in (10**8, -(10**8), 0):
            with client.producer(topic, name="steady") as producer:
                pending = producer.enqueue(str(jump))
                monkeypatch.setattr(time, "time", lambda jump=jump: now + jump)
                monkeypatch.setattr(time, "time_ns", lambda jump=jump: int(now + jump) * 10**9)
                pending.result()
            with client.producer(topic, name="steady") as producer:  # its stream numbers come from that clock
                producer.send("again")
            for value in (str(jump), "again"):
                message = consumer.receive(TIMEOUT)
                assert (message.value.decode(), message.attempt) == (value, 1)
                message.accept()


def test_a_killed_server_that_comes_back_costs_no_message_and_no_repeat(tmp_path: Path) -> None:
    with standalone(tmp_path) as first, Client(first.address) as client:
        producer = client.producer("orders")
        producer.send("0")
        consumer = client.consumer("orders", "work", start="earliest")
        held = consumer.receive(TIMEOUT)
        pending = [producer.enqueue(str(number)) for number in range(1, 2000)]
        first.process.kill()
        first.process.wait()
        accepted = held.accept(wait=False)
        with standalone(tmp_path, listen=first.address):
            accepted.result()
            pending[-1].result()
            assert [int(consumer.receive(TIMEOUT).value) for _ in pending] == list(range(1, 2000))
            client.close()


def test_with_a_frozen_server_each_message_reports_whether_it_was_sent(tmp_path: Path) -> None:
    async def main(server: Server) -> None:
        async with geminga.Client(server.address) as client:
            producer = await client.producer("orders", message_timeout=10, memory_bytes=1)
            await producer.send("stored")
            server.freeze()
            sent = await producer.enqueue("on its way")
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(producer.enqueue("withdrawn while it waits for space"), 0.05)
            assert not producer._outbox._blocked
            with pytest.raises(geminga.Indeterminate):
                await sent
            server.process.send_signal(signal.SIGCONT)
            await producer.send("later")

    with standalone(tmp_path) as server:
        asyncio.run(main(server))
        with Client(server.address) as client:
            assert stored(client, "orders") == [b"stored", b"on its way", b"later"]


def test_a_settle_of_a_pulled_message_without_an_answer_may_have_taken_effect(tmp_path: Path) -> None:
    with standalone(tmp_path) as server, Client(server.address) as client:
        publish(client, "jobs", 1)
        client.admin.create_subscription("jobs", "work", start="earliest", settings=geminga.Settings("shared"))
        (message,) = client.pull("jobs", "work", wait=30)
        client._inner._session.open_timeout = 1
        server.freeze()
        with pytest.raises(geminga.Indeterminate):
            message.reject()


def test_a_server_that_says_nothing_is_an_error_alone_and_passed_by_among_others(server: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(geminga.Unavailable, match=address):
            Client(address, open_timeout=0.3)
        with Client([address, server]) as client:
            assert [tenant.name for tenant in client.admin.list_tenants()] == ["public"]


def test_a_closed_client_leaves_no_task_and_shuts_grpc_down(server: str, topic: str) -> None:
    source = """
        import asyncio, gc, threading, time
        from geminga._runtime import runtime
        with geminga.sync.Client(SERVER) as client:
            producer, reader = client.producer(TOPIC), client.reader(TOPIC)
            producer.send("one")
            reader.receive()
        while asyncio.all_tasks(runtime.loop) or threading.active_count() > 2:
            gc.collect()
            time.sleep(0.01)
    """
    run(source, server, topic)


def test_tls_tokens_and_certificates_let_in_and_keep_out(tmp_path: Path) -> None:
    for directory, flags in (("certs", []), ("certs", ["--client", "shop"]), ("other", [])):
        subprocess.run([executable(), "tls", "issue", tmp_path / directory, *flags], check=True, capture_output=True)
    certs, token = tmp_path / "certs", tmp_path / "data/admin-token"
    flags = [f"--tls-cert-file={certs}/broker.crt", f"--tls-key-file={certs}/broker.key", "--auth=on"]
    with standalone(tmp_path, *flags, f"--tls-client-ca-file={certs}/ca.crt") as server:
        url, ca = f"https://{server.address}", certs / "ca.crt"
        eventually(token.exists)
        asked_on: list[str] = []

        def fresh() -> str:
            asked_on.append(threading.current_thread().name)
            return token.read_text()

        for client in (Client(url, ca_file=ca, token_file=token), Client(url, ca_file=ca, token=fresh)):
            with client:
                client.producer("orders").send("hello")
        assert asked_on.count("geminga-streams") >= 2
        with Client(url, ca_file=ca, token="wrong") as client, pytest.raises(geminga.reasons.Unauthenticated):
            client.producer("orders")
        shop = Client(url, ca_file=ca, cert_file=certs / "client-shop.crt", key_file=certs / "client-shop.key")
        with shop, pytest.raises(geminga.reasons.PermissionDenied, match="cert:") as denied:
            shop.producer("orders")
        assert "missing_grant" in denied.value.details
        with pytest.raises(geminga.reasons.Unauthenticated, match="certificate"):
            Client(url, ca_file=tmp_path / "other/ca.crt")
        with pytest.raises(geminga.reasons.Unauthenticated, match="certificate"):
            Client(url, ca_file=ca, server_name="somebody.else")
