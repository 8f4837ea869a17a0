#!/usr/bin/python3
"""Nodes of the hash table by libtorrent, each with an address of its own, for our node to meet.

    strangers.py COUNT [KEY]      runs until it is ended; KEY: the last one announces itself there, with port 6881

Their addresses are 203.0.113.1 and those behind it, or begin with the number that FIRST in the environment says.

Run it in a network without a way out. No node asks anybody but the first one.
"""
import os
import sys
import time
import warnings

import libtorrent

warnings.simplefilter("ignore")
count = int(sys.argv[1])
first = int(os.environ.get("FIRST", "1"))
sessions = []
for number in range(1, count + 1):
    settings = {
        "enable_dht": True, "dht_bootstrap_nodes": f"203.0.113.{first}:6881" if number > 1 else "",
        "listen_interfaces": f"203.0.113.{first + number - 1}:6881", "outgoing_interfaces": f"203.0.113.{first + number - 1}",
        "enable_lsd": False, "enable_upnp": False, "enable_natpmp": False,
        "dht_restrict_routing_ips": False, "dht_restrict_search_ips": False,
        "dht_ignore_dark_internet": False, "alert_mask": libtorrent.alert.category_t.dht_operation_notification,
    }
    sessions.append(libtorrent.session(settings))
    for other in range(max(1, number - 4), number):
        sessions[-1].add_dht_node((f"203.0.113.{first + other - 1}", 6881))
deadline = time.time() + 60
while time.time() < deadline and not all(s.status().dht_nodes >= min(4, count - 1) for s in sessions):
    time.sleep(0.1)
print("nodes", [s.status().dht_nodes for s in sessions], flush=True)
if len(sys.argv) > 2:
    magnet = libtorrent.parse_magnet_uri(f"magnet:?xt=urn:btih:{sys.argv[2]}")
    magnet.save_path = "/nonexistent"
    sessions[-1].add_torrent(magnet)
    print("announcing", flush=True)
    key = libtorrent.sha1_hash(bytes.fromhex(sys.argv[2]))
    while True:
        # What they find, and where.
        sessions[1].dht_get_peers(key)
        time.sleep(1)
        for alert in sessions[1].pop_alerts():
            if isinstance(alert, libtorrent.dht_get_peers_reply_alert):
                print("peers", sorted({f"{a}:{p}" for a, p in alert.peers()}), flush=True)
while True:
    time.sleep(1)
