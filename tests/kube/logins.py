"""Logs in to a broker on loopback with a Principal's Secret, and prints the ways that accept it. The argument is from users.rs."""

import base64
import hashlib
import hmac
import json
import re
import socket
import ssl
import struct
import sys
import time

GIVEN = json.loads(sys.argv[1])
SECRET: dict[str, bytes] = {key: value.encode() for key, value in GIVEN["secret"].items()}
PAIR = SECRET["username"] + b":" + SECRET["password"]


class Connection:
    def __init__(self, port: str, alpn: str | None = None) -> None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(cadata=GIVEN["ca"])
        if alpn:
            tls.set_alpn_protocols([alpn])
        plain = socket.create_connection(("127.0.0.1", GIVEN["ports"][port]), timeout=60)
        stream = tls.wrap_socket(plain, server_hostname="127.0.0.1")
        self.send, self.read = stream.sendall, stream.makefile("rb").read

    def read_sized(self) -> bytes:
        return self.read(int.from_bytes(self.read(4), "big"))


def sized(data: bytes, width: int = 4) -> bytes:
    return len(data).to_bytes(width, "big") + data


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, data: bytes) -> bytes:
    return varint(number << 3 | 2) + varint(len(data)) + data


def amqp() -> bool:
    """Sends connection.start-ok with PLAIN, and expects connection.tune."""
    connection = Connection("amqp")
    connection.send(b"AMQP\0\0\x09\x01")
    connection.read(3)
    connection.read_sized()
    connection.read(1)
    response = b"\0".join([b"", SECRET["username"], SECRET["password"]])
    method = struct.pack(">HHI", 10, 11, 0) + sized(b"PLAIN", 1) + sized(response) + sized(b"en_US", 1)
    connection.send(b"\1\0\0" + sized(method) + b"\xce")
    return connection.read(11)[7:] == struct.pack(">HH", 10, 30)


def kafka() -> bool:
    """SCRAM-SHA-512, with the name and password of the JAAS configuration."""
    connection = Connection("kafka")

    def call(key: int, version: int, body: bytes) -> bytes:
        connection.send(sized(struct.pack(">hhih", key, version, 1, -1) + body))
        return connection.read_sized()[4:]

    name, password = re.findall(rb'="(.*?)"', SECRET["sasl.jaas.config"])
    call(17, 1, sized(b"SCRAM-SHA-512", 2))
    first = b"n=" + name + b",r=nonce"
    challenge = call(36, 0, sized(b"n,," + first))[8:]
    nonce, salt, iterations = (part[2:] for part in challenge.split(b","))
    salted = hashlib.pbkdf2_hmac("sha512", password, base64.b64decode(salt), int(iterations))
    key, last = hmac.digest(salted, b"Client Key", "sha512"), b"c=biws,r=" + nonce
    signature = hmac.digest(hashlib.sha512(key).digest(), b",".join([first, challenge, last]), "sha512")
    proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
    return call(36, 0, sized(last + b",p=" + base64.b64encode(proof))).startswith(b"\0\0")


def pulsar(method: bytes, data: bytes) -> bool:
    """Sends Connect, and expects Connected."""
    connection = Connection("pulsar")
    connect = field(1, b"test") + field(3, data) + b"\x20\x15" + field(5, method)
    connection.send(sized(sized(b"\x08\x02" + field(2, connect))))
    return connection.read_sized()[4:6] == b"\x08\x03"


def jwt(key: bytes) -> bytes:
    def encoded(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    signed = encoded(b'{"alg":"HS256"}') + b"." + encoded(b'{"sub":"%s"}' % SECRET["username"])
    return signed + b"." + encoded(hmac.digest(key, signed, "sha256"))


def rocketmq() -> bool:
    """Sends a producer's signed Heartbeat over HTTP/2, and expects the code OK."""

    def frame(kind: int, flags: int, stream: int, data: bytes) -> bytes:
        return len(data).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + data

    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()).encode()
    signed = (SECRET["username"], hmac.digest(SECRET["secret-key"], now, "sha1").hex().upper().encode())
    headers = {
        b":method": b"POST",
        b":scheme": b"https",
        b":authority": b"127.0.0.1",
        b":path": b"/apache.rocketmq.v2.MessagingService/Heartbeat",
        b"content-type": b"application/grpc",
        b"x-mq-client-id": b"test",
        b"x-mq-date-time": now,
        b"authorization": b"MQv2-HMAC-SHA1 Credential=%s, SignedHeaders=x-mq-date-time, Signature=%s" % signed,
    }
    block = b"".join(b"\0" + sized(name, 1) + sized(value, 1) for name, value in headers.items())
    connection = Connection("grpc", "h2")
    connection.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b""))
    connection.send(frame(1, 4, 1, block) + frame(0, 1, 1, b"\0" + sized(b"\x10\x01")))
    while True:
        length, kind, flags = struct.unpack(">IBB4x", b"\0" + connection.read(9))
        data = connection.read(length)
        if kind == 0 or (kind == 1 and flags & 1):
            return b"\x08" + varint(20_000) in data


def get(port: str, path: bytes, authorization: bytes) -> bool:
    connection = Connection(port)
    connection.send(b"GET %s HTTP/1.1\r\nHost: 127.0.0.1\r\nAuthorization: %s\r\n\r\n" % (path, authorization))
    return connection.read(12) == b"HTTP/1.1 200"


ways = {
    "amqp": amqp(),
    "kafka": kafka(),
    "management": get("management", b"/api/whoami", b"Basic " + base64.b64encode(PAIR)),
    "pulsar": pulsar(b"basic", PAIR),
    "rocketmq": rocketmq(),
    "token": get("grpc", b"/v1/auth/whoami", b"Bearer " + SECRET["token"]),
    "jwt": "pulsar-key" in SECRET and pulsar(b"token", jwt(SECRET["pulsar-key"])),
}
print(*(way for way, is_accepted in ways.items() if is_accepted))
