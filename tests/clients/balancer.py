"""A TCP load balancer on loopback."""

import itertools
import socket
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress


class Balancer:
    """Gives each connection to the next backend that accepts it."""

    def __init__(self, listener: socket.socket, backends: Sequence[str]) -> None:
        self.address = f"127.0.0.1:{listener.getsockname()[1]}"
        self.forwarded_bytes = 0
        # The first connection that carries these bytes is cut instead.
        self.cut_at: bytes | None = None
        # Every connection is cut at its next bytes.
        self.is_broken = False
        self.lead_to(backends)
        threading.Thread(target=self._accept, args=[listener], daemon=True).start()

    def lead_to(self, backends: Sequence[str]) -> None:
        """Open connections keep their backend."""
        self._backends = [("127.0.0.1", int(backend.rpartition(":")[2])) for backend in backends]

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            for turn in itertools.count():
                threading.Thread(target=self._serve, args=[listener.accept()[0], turn], daemon=True).start()

    def _serve(self, client: socket.socket, turn: int) -> None:
        backends = self._backends
        first = turn % max(len(backends), 1)
        with client:
            for backend in backends[first:] + backends[:first]:
                with suppress(ConnectionRefusedError), socket.create_connection(backend) as server:
                    threading.Thread(target=self._copy, args=[server, client], daemon=True).start()
                    self._copy(client, server)
                    return

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if self.is_broken or (self.cut_at and self.cut_at in data):
                    self.cut_at = None
                    break
                self.forwarded_bytes += len(data)
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@contextmanager
def balanced(backends: Sequence[str], address: str = "127.0.0.1:0") -> Iterator[Balancer]:
    with socket.create_server(("127.0.0.1", int(address.rpartition(":")[2])), backlog=512) as listener:
        try:
            yield Balancer(listener, backends)
        finally:
            listener.shutdown(socket.SHUT_RDWR)
