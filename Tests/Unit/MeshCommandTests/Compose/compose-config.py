#!/usr/bin/env python3
"""What Debian's docker-compose makes of files: `config` for each, as JSON, in one process.

Reads lines `{"path": ..., "variables": {...}}`, and writes a line `{"config": TEXT}` or `{"error": TEXT}` for each.
"""
import json
import logging
import os
import sys

sys.path.insert(0, "/usr/lib/python3/dist-packages")
logging.disable(logging.CRITICAL)
from compose.config import config as composed  # noqa: E402
from compose.config.environment import Environment  # noqa: E402
from compose.config.serialize import serialize_config  # noqa: E402

# Directories to build from needn't be there.
composed.validate_paths = lambda service: None

for line in sys.stdin:
    order = json.loads(line)
    folder = os.path.dirname(order["path"])
    try:
        files = [composed.ConfigFile.from_filename(order["path"])]
        environment = Environment(order["variables"])
        details = composed.ConfigDetails(folder, files, environment)
        answer = {"config": serialize_config(composed.load(details), escape_dollar=True)}
    except Exception as error:  # Each of compose's own, and what breaks it.
        answer = {"error": str(error).strip().split("\n")[-1]}
    print(json.dumps(answer), flush=True)
