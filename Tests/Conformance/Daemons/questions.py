"""Questions in protocols for which no client is at hand: `questions.py PROTOCOL HOST` prints the answer."""

import ftplib
import imaplib
import json
import smtplib
import socket
import ssl
import struct
import sys
import urllib.error
import urllib.request


def lines(host, port, text, end):
    """What is said until `end`."""
    with socket.create_connection((host, port), 5) as stream:
        stream.sendall(text)
        answer = b""
        while end not in answer:
            part = stream.recv(4096)
            if not part:
                break
            answer += part
    return answer.decode(errors="replace")


def memcached(host):
    return lines(host, 11211, b"set greeting 0 60 5\r\nhello\r\nget greeting\r\n", b"END\r\n")


def nats(host):
    return lines(host, 4222, b"CONNECT {\"verbose\":false}\r\nSUB greeting 1\r\nPUB greeting 5\r\nhello\r\n", b"hello\r\n")


def amqp(host):
    import pika
    connection = pika.BlockingConnection(pika.ConnectionParameters(host, socket_timeout=10))
    channel = connection.channel()
    channel.queue_declare("greetings")
    channel.basic_publish("", "greetings", b"hello")
    _, _, body = channel.basic_get("greetings", auto_ack=True)
    connection.close()
    return str(body)


def ftp(host):
    with ftplib.FTP(host, "ann", "secret", timeout=10) as session:
        parts = []
        session.retrbinary("RETR greeting.txt", parts.append)
        return f"greeting.txt has {len(b''.join(parts))} bytes"


def smtp(host):
    with smtplib.SMTP(host, timeout=10) as session:
        session.ehlo("client.mesh")
        session.mail("ann@localhost")
        session.rcpt("root@localhost")
        return str(session.data("Subject: greeting\r\n\r\nhello\r\n"))


def imap(host):
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    with imaplib.IMAP4_SSL(host, ssl_context=context, timeout=10) as session:
        session.login("ann", "secret")
        return str(session.list()) + str(session.select("INBOX"))


def transmission(host):
    def ask(mark):
        request = urllib.request.Request(
            f"http://{host}:9091/transmission/rpc", json.dumps({"method": "session-stats"}).encode(),
            {"X-Transmission-Session-Id": mark, "Authorization": "Basic dHJhbnNtaXNzaW9uOnRyYW5zbWlzc2lvbg=="})
        return urllib.request.urlopen(request, timeout=10).read().decode()
    try:
        return ask("")
    except urllib.error.HTTPError as error:
        if error.code != 409:
            raise
        return ask(error.headers["X-Transmission-Session-Id"]).replace("sessionCount", "session-count")


def fastcgi(host):
    """One request of FastCGI 1.0: its beginning, its parameters, an empty input."""
    def record(kind, body):
        return struct.pack("!BBHHBB", 1, kind, 1, len(body), 0, 0) + body
    parameters = {"SCRIPT_FILENAME": "/srv/greeting.php", "REQUEST_METHOD": "GET", "SCRIPT_NAME": "/greeting.php"}
    pairs = b"".join(bytes([len(name), len(value)]) + name.encode() + value.encode()
                     for name, value in parameters.items())
    begin = record(1, struct.pack("!HB5x", 1, 0))
    return lines(host, 9000, begin + record(4, pairs) + record(4, b"") + record(5, b""), b"\x01\x03\x00\x01")


print(globals()[sys.argv[1]](sys.argv[2]))
