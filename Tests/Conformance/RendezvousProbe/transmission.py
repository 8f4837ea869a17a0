#!/usr/bin/python3
"""A transmission-daemon that joins the hash table, announces itself under a key, and looks for others there.

    transmission.py ADDRESS FIRST KEY LISTENER      runs until it is ended; FIRST and LISTENER are address:port

FIRST is a node of the table. What is found under the key is called: LISTENER is opened here, and said to be found once
somebody from ADDRESS connects to it.
"""
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request

address, first, key, listener = sys.argv[1:]
signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))


def ask(method, arguments):
    """One question by its RPC, which wants a number that it has said itself before."""
    number = ""
    for _ in range(100):
        request = urllib.request.Request(
            f"http://{address}:9091/transmission/rpc", json.dumps({"method": method, "arguments": arguments}).encode(),
            {"X-Transmission-Session-Id": number})
        try:
            return json.load(urllib.request.urlopen(request, timeout=5))
        except urllib.error.HTTPError as error:
            number = error.headers.get("X-Transmission-Session-Id", "")
        except OSError:
            time.sleep(0.1)
    sys.exit("transmission-daemon doesn't answer")


with tempfile.TemporaryDirectory() as folder:
    settings = {
        "bind-address-ipv4": address, "dht-enabled": True, "download-dir": folder, "lpd-enabled": False, "peer-port": 6881,
        "port-forwarding-enabled": False, "rpc-bind-address": address, "rpc-host-whitelist-enabled": False,
        "rpc-whitelist-enabled": False, "utp-enabled": False,
    }
    with open(f"{folder}/settings.json", "w") as file:
        json.dump(settings, file)
    with open(f"{folder}/dht.bootstrap", "w") as file:
        file.write(first.replace(":", " ") + "\n")
    server = socket.create_server(tuple([listener.split(":")[0], int(listener.split(":")[1])]))
    daemon = subprocess.Popen(
        ["transmission-daemon", "-f", "-g", folder], env=dict(os.environ, HOME=folder), stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL)
    try:
        result = ask("torrent-add", {"filename": f"magnet:?xt=urn:btih:{key}"})["result"]
        print("transmission-daemon:", result, flush=True)
        while True:
            caller = server.accept()[1][0]
            if caller == address:
                print(f"transmission-daemon has found {listener}", flush=True)
    finally:
        daemon.terminate()
        daemon.wait()
