"""TLS settings and tokens: mutual authentication of client and servers."""

import os
import re
import ssl
import sys
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

import grpc

from ._errors import Unavailable
from ._files import File, read_pem, read_text
from .reasons import Unauthenticated

Token = str | Callable[[], str]

_TOKEN = re.compile(r"[!-~]{1,12288}")


@dataclass(frozen=True)
class Credentials:
    token: Token | None = field(repr=False)
    token_file: File | None
    ca_file: File | None
    cert_file: File | None
    key_file: File | None
    server_name: str | None

    def check(self, tls: bool) -> None:
        """Tells mistakes at once. Later a file may be missing for a moment, which is tried again."""
        if self.token is not None and self.token_file is not None:
            raise Unauthenticated("give token or token_file, not both")
        if (self.cert_file is None) != (self.key_file is None):
            raise Unauthenticated("cert_file and key_file must be set together")
        if not tls and (self.ca_file or self.cert_file or self.server_name):
            raise Unauthenticated("TLS is set up, but the server's address does not begin with https://")
        try:
            self.metadata()
            # gRPC would only log what is wrong with them.
            with ExitStack() as stack:
                ca, cert, key = (_for_openssl(one, stack) for one in (self.ca_file, self.cert_file, self.key_file))
                if ca is not None:
                    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(ca)
                elif self.ca_file is not None:
                    # Unlike a key, certificates can be passed as text, which must not be empty.
                    text = read_pem(self.ca_file).decode("ascii", "ignore") + "\n"
                    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=text)
                if cert is not None and key is not None:
                    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(cert, key, password="")
        except Unavailable as error:
            raise Unauthenticated(str(error)) from None
        except OSError as error:
            files = ", ".join(str(file) for file in (self.ca_file, self.cert_file, self.key_file) if file)
            raise Unauthenticated(f"TLS cannot be set up with {files}: {error}") from None

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """The token of the moment, for one call or stream."""
        try:
            if self.token_file is not None:
                token = read_text(self.token_file).strip()
            elif self.token is not None:
                token = (self.token() if callable(self.token) else self.token).strip()
            else:
                return ()
        except Exception as error:
            raise Unavailable(f"there is no token: {type(error).__name__}: {error}") from None
        if not isinstance(token, str) or not _TOKEN.fullmatch(token):
            raise Unavailable("a token has 1 to 12,288 visible ASCII characters")
        return (("authorization", f"Bearer {token}"),)

    def tls(self) -> grpc.ChannelCredentials:
        """The files of the moment, for one connection."""
        try:
            files = [read_pem(file) if file else None for file in (self.ca_file, self.key_file, self.cert_file)]
        except OSError as error:
            raise Unavailable(f"TLS cannot be set up: {error}") from None
        return grpc.ssl_channel_credentials(*files)


def _for_openssl(file: File | None, stack: ExitStack) -> File | None:
    """A path with the decoded PEM. None where that would mean writing a key to disk: then only gRPC checks it."""
    if file is None:
        return None
    pem = read_pem(file)
    if Path(file).read_bytes().replace(b"\r\n", b"\n").strip() == pem.strip():
        return file
    if sys.platform != "linux" or not hasattr(os, "memfd_create") or not os.path.isdir("/proc/self/fd"):
        return None
    in_memory = os.memfd_create("pem")
    stack.callback(os.close, in_memory)
    os.write(in_memory, pem)
    return f"/proc/self/fd/{in_memory}"
