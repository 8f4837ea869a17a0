"""Visits the site at each address, and takes the domain's alerts. Prints a line of JSON for each request and each alert.

    visitors.py AUTHORITY ADDRESS…

Each address has one visitor who reads the page, and one who adds numbered rows. The answer to a row is the highest number before it.
"""

import http.client
import http.server
import itertools
import json
import socket
import ssl
import sys
import threading
import time

from network import ADDRESS

SITE = "shop.test"
# A visitor gives up after so many seconds.
TIMEOUT = 5
numbers = itertools.count(1)
printing = threading.Lock()


def report(**facts):
    with printing:
        print(json.dumps(facts), flush=True)


def fetch(context, address, path):
    connection = http.client.HTTPConnection(SITE)
    with context.wrap_socket(socket.create_connection((address, 443), TIMEOUT), server_hostname=SITE) as connection.sock:
        connection.request("GET", path)
        answer = connection.getresponse()
        text = answer.read().decode()
    if answer.status != 200:
        raise OSError(f"{answer.status} {text[:200]}")
    return text


def visit(context, address, writes):
    while True:
        facts = {"address": address, "begin": time.monotonic(), "row": next(numbers) if writes else None}
        try:
            text = fetch(context, address, f"/cgi-bin/row?{facts['row']}" if writes else "/")
            facts["highest"] = int(text) if writes else None
        except (OSError, ValueError, http.client.HTTPException) as error:
            facts["error"] = str(error)
        report(**facts, end=time.monotonic())
        time.sleep(0.5 if writes else 0.25)


class Hook(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        report(alert=self.rfile.read(int(self.headers["Content-Length"])).decode(), begin=time.monotonic())
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    trust = ssl.create_default_context(cafile=sys.argv[1])
    for arguments in itertools.product([trust], sys.argv[2:], (False, True)):
        threading.Thread(target=visit, args=arguments, daemon=True).start()
    http.server.HTTPServer((ADDRESS, 8000), Hook).serve_forever()
