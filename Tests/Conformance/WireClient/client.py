"""A client of mesh/1 that was written from docs/internals/wire.md alone: it fetches a page from a workload.

    client.py RUNTIME NAMESPACE/NAME PORT PATH [--as NAME] [--ciphers 0] [--mlkem]

It is a sidecar without a workload: it asks the host's issuer for a certificate, finds the callee by its
topic, shakes hands with its sidecar, and speaks HTTP on one stream.
"""

import argparse
import hashlib
import os
import socket
import struct
import time

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

Item = int | bytes | str | list | dict | bool | None


def head(major: int, number: int) -> bytes:
    """The shortest head of a CBOR item."""
    if number < 24:
        return bytes([major << 5 | number])
    for size, (code, form) in enumerate(((24, ">B"), (25, ">H"), (26, ">I"), (27, ">Q"))):
        if number < 1 << (8 << size):
            return bytes([major << 5 | code]) + struct.pack(form, number)
    raise ValueError(number)


def encode(item: Item) -> bytes:
    """Canonical CBOR, as "Encodings" has it."""
    if item is None or isinstance(item, bool):
        return {None: b"\xf6", True: b"\xf5", False: b"\xf4"}[item]
    if isinstance(item, int):
        return head(0, item)
    if isinstance(item, bytes):
        return head(2, len(item)) + item
    if isinstance(item, str):
        return head(3, len(item.encode())) + item.encode()
    if isinstance(item, list):
        return head(4, len(item)) + b"".join(map(encode, item))
    pairs = sorted((encode(key), encode(value)) for key, value in item.items())
    return head(5, len(pairs)) + b"".join(key + value for key, value in pairs)


def decode(data: bytes, at: int = 0) -> tuple[Item, int]:
    """The item at an offset, and the offset behind it."""
    major, number, at = data[at] >> 5, data[at] & 31, at + 1
    if major == 7:
        return {20: False, 21: True, 22: None}[number], at
    if number >= 24:
        size = 1 << (number - 24)
        number, at = int.from_bytes(data[at : at + size], "big"), at + size
    if major == 0:
        return number, at
    if major in (2, 3):
        raw = data[at : at + number]
        return (raw if major == 2 else raw.decode()), at + number
    items = []
    for _ in range(number * (major - 3)):
        item, at = decode(data, at)
        items.append(item)
    return (items if major == 4 else dict(zip(items[::2], items[1::2]))), at


def read(data: bytes) -> Item:
    """One item that fills the bytes, in its one encoding."""
    item, end = decode(data)
    assert end == len(data) and encode(item) == data, "not canonical"
    return item


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def keyed(key: bytes, size: int, data: bytes) -> bytes:
    return hashlib.blake2b(data, key=key, digest_size=size).digest()


def public(key: X25519PrivateKey | Ed25519PrivateKey) -> bytes:
    return key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


def sign(key: Ed25519PrivateKey, context: str, body: bytes) -> bytes:
    return encode([body, key.sign(context.encode() + b"\0" + body)])


def opened(data: bytes, context: str, key: bytes) -> dict:
    """The fields of signed bytes; an exception where the signature is another's."""
    body, signature = read(data)
    Ed25519PublicKey.from_public_bytes(key).verify(signature, context.encode() + b"\0" + body)
    return read(body)


def unsigned(data: bytes) -> dict:
    return read(read(data)[0])


def checked_leaf(leaf: bytes, issuer: bytes, bundle: bytes) -> dict:
    """The fields of a leaf whose chain ends at a root of the trust bundle."""
    roots = [unsigned(root) for root in read(bundle)[4]]
    signer = unsigned(issuer)
    root = next(root for root in roots if sha256(root[6])[:16] == signer[15])
    opened(issuer, "mesh/1 certificate", root[6])
    fields = opened(leaf, "mesh/1 certificate", signer[6])
    now = time.time() * 1000
    for certificate in (root, signer, fields):
        assert certificate[7] <= now + 30_000 and now < certificate[8] + 30_000, "not in force"
    assert fields[2] == 2 and signer[2] == 1
    return fields


class Frames:
    """Messages with their length before them, on a unix socket."""

    def __init__(self, path: str) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(20)
        self.socket.connect(path)

    def send(self, message: bytes) -> None:
        self.socket.sendall(struct.pack(">I", len(message)) + message)

    def receive(self) -> bytes:
        return exactly(self.socket, struct.unpack(">I", exactly(self.socket, 4))[0])


def exactly(connection: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        more = connection.recv(count - len(data))
        if not more:
            raise EOFError("the other end has closed the connection")
        data += more
    return data


class Cipher:
    """One direction under one key: nonces count from 0."""

    def __init__(self, key: bytes, aes: bool = False) -> None:
        self.cipher, self.nonce = (AESGCM if aes else ChaCha20Poly1305)(key), 0
        self.form = ">IQ" if aes else "<IQ"

    def next(self) -> bytes:
        self.nonce += 1
        return struct.pack(self.form, 0, self.nonce - 1)

    def seal(self, data: bytes, bound: bytes = b"") -> bytes:
        return self.cipher.encrypt(self.next(), data, bound)

    def open(self, data: bytes, bound: bytes = b"") -> bytes:
        return self.cipher.decrypt(self.next(), data, bound)


class Handshake:
    """Noise_XK_25519_ChaChaPoly_SHA256, the initiator's side."""

    def __init__(self, prologue: bytes, responder: bytes) -> None:
        self.hash = self.chain = b"Noise_XK_25519_ChaChaPoly_SHA256"
        self.cipher: Cipher | None = None
        self.mix_hash(prologue)
        self.mix_hash(responder)

    def mix_hash(self, data: bytes) -> None:
        self.hash = sha256(self.hash + data)

    def derive(self, data: bytes) -> tuple[bytes, bytes]:
        def mac(key: bytes, text: bytes) -> bytes:
            import hmac

            return hmac.digest(key, text, "sha256")

        secret = mac(self.chain, data)
        first = mac(secret, b"\x01")
        return first, mac(secret, first + b"\x02")

    def mix_key(self, own: X25519PrivateKey, theirs: bytes) -> None:
        self.chain, key = self.derive(own.exchange(X25519PublicKey.from_public_bytes(theirs)))
        self.cipher = Cipher(key)

    def seal(self, data: bytes) -> bytes:
        sealed = self.cipher.seal(data, self.hash)
        self.mix_hash(sealed)
        return sealed

    def open(self, data: bytes) -> bytes:
        plain = self.cipher.open(data, self.hash)
        self.mix_hash(data)
        return plain


def certificate(runtime: str, name: str) -> tuple[X25519PrivateKey, dict, dict]:
    """A leaf for `name` from the host's issuer: our static key, the request's and the answer's fields."""
    static, signing = X25519PrivateKey.generate(), Ed25519PrivateKey.generate()
    request = {
        0: 1, 1: 1, 3: "default", 4: name, 5: True, 6: os.urandom(16), 7: public(static),
        8: public(signing), 9: "", 10: bytes(32), 11: True, 12: False, 14: {},
    }  # fmt: skip
    issuer = Frames(f"{runtime}/node/issuer.sock")
    issuer.send(sign(signing, "mesh/1 certificate request", encode(request)))
    answer = read(issuer.receive())
    assert 2 not in answer, answer.get(2)
    checked_leaf(answer[3], answer[4], answer[5])
    # The name is ours for as long as this process lives.
    return static, request, answer


def announcement(runtime: str, workload: str, answer: dict) -> dict:
    """Where the callee's sidecar is, as its own key has signed it."""
    topic = keyed(answer[8], 16, b"mesh/1 topic\0" + f"svc/{workload}".encode())
    node = Frames(f"{runtime}/node/topics.sock")
    node.send(encode([3, topic]))
    chains = {}
    while True:
        message = read(node.receive())
        if message[0] == 2:
            chains[sha256(message[1])] = checked_leaf(message[1], message[2], answer[5])
        elif message[0] == 1:
            fields = unsigned(message[1])
            leaf = chains[fields[14]]
            opened(message[1], "mesh/1 announcement", leaf[6])
            assert (fields[2], fields[3], fields[9]) == (topic, leaf[3], leaf[5])
            return fields


class Session:
    """A session with the callee's sidecar: records of frames."""

    def __init__(self, callee: dict, static: X25519PrivateKey, answer: dict, ciphers: int, hybrid: bool) -> None:
        address = callee[8][0]
        family = socket.AF_INET if len(address) == 6 else socket.AF_INET6
        self.socket = socket.socket(family)
        self.socket.settimeout(20)
        port = struct.unpack(">H", address[-2:])[0]
        self.socket.connect((socket.inet_ntop(family, address[:-2]), port))
        domain = read(answer[5]).get(5) or sha256(answer[5])
        preamble = b"MESH\0" + bytes([1, 1, 1]) + domain + callee[2]
        noise, ephemeral = Handshake(preamble, callee[9]), X25519PrivateKey.generate()
        # Message 1: e, es.
        noise.mix_hash(public(ephemeral))
        noise.mix_key(ephemeral, callee[9])
        flight = preamble + public(ephemeral) + noise.seal(b"")
        tag_key = keyed(callee[9], 32, b"mesh/1 preamble of a static key")
        self.socket.sendall(flight + keyed(tag_key, 16, flight))
        # Message 2: e, ee, and who the responder is.
        message = self.unit()
        noise.mix_hash(message[:32])
        noise.mix_key(ephemeral, message[:32])
        proof = read(noise.open(message[32:]))
        leaf = checked_leaf(proof[2], proof[3][0], answer[5])
        assert (leaf[3], leaf[5]) == (callee[3], callee[9]) and proof[1] == 1
        # Message 3: s, se, and who we are.
        sealed = noise.seal(public(static))
        noise.mix_key(static, message[:32])
        optional = {64: ciphers} if ciphers else {}
        if hybrid:
            from cryptography.hazmat.primitives.asymmetric.mlkem import MLKEM768PublicKey

            assert 66 in proof, "the callee offers no ML-KEM key"
            secret, optional[66] = MLKEM768PublicKey.from_public_bytes(proof[66]).encapsulate()
        sealed += noise.seal(encode({0: 1, 1: 1, 2: answer[3], 3: [answer[4]]} | optional))
        self.socket.sendall(struct.pack(">H", len(sealed)) + sealed)
        if hybrid:
            noise.chain, _ = noise.derive(secret)
        keys, aes = noise.derive(b""), bool(ciphers & proof.get(64, 0) & 1)
        if aes:
            keys = [keyed(key, 32, b"mesh/1 records AESGCM" + noise.hash) for key in keys]
        self.send, self.receive = (Cipher(key, aes) for key in keys)

    def unit(self) -> bytes:
        return exactly(self.socket, struct.unpack(">H", exactly(self.socket, 2))[0])

    def write(self, *frames: tuple[int, int, bytes]) -> None:
        plain = b"".join(struct.pack(">BIH", kind, stream, len(body)) + body for kind, stream, body in frames)
        sealed = self.send.seal(plain)
        self.socket.sendall(struct.pack(">H", len(sealed)) + sealed)

    def read(self) -> list[tuple[int, int, bytes]]:
        plain, frames = self.receive.open(self.unit()), []
        while plain:
            kind, stream, count = struct.unpack(">BIH", plain[:7])
            frames.append((kind, stream, plain[7 : 7 + count]))
            plain = plain[7 + count :]
        return frames


def fetch(session: Session, answer: dict, port: int, path: str) -> bytes:
    """HEAD, OPEN, the request and its END in one record; then what comes on the stream."""
    request = f"GET {path} HTTP/1.0\r\nHost: mesh\r\n\r\n".encode()
    session.write(
        (0x12, 0, encode([answer[6], answer[7]])), (0x06, 1, struct.pack(">BHH", 6, port, 40_000)),
        (0x01, 1, request), (0x03, 1, b""),
    )  # fmt: skip
    page = b""
    while True:
        for kind, stream, body in session.read():
            if kind == 0x20:
                session.write((0x21, 0, body))
            elif (kind, stream) == (0x01, 1):
                page += body
                session.write((0x05, 1, struct.pack(">I", len(body))))
            elif (kind, stream) == (0x03, 1):
                session.write((0x13, 0, b"\0"))
                return page
            elif (kind, stream) == (0x04, 1) or kind == 0x13:
                raise ConnectionResetError(f"reason {body[0]}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("runtime")
    parser.add_argument("workload")
    parser.add_argument("port", type=int)
    parser.add_argument("path")
    parser.add_argument("--as", dest="name", default="client")
    parser.add_argument("--ciphers", type=int, default=1, help="beside ChaChaPoly; 1 is AES-256-GCM")
    parser.add_argument("--mlkem", action="store_true", help="insist on ML-KEM-768; needs cryptography 48")
    options = parser.parse_args()
    static, _, answer = certificate(options.runtime, options.name)
    callee = announcement(options.runtime, options.workload, answer)
    session = Session(callee, static, answer, options.ciphers, options.mlkem)
    page = fetch(session, answer, options.port, options.path)
    print(page.partition(b"\r\n\r\n")[2].decode(), end="")


if __name__ == "__main__":
    main()
