#!/usr/bin/env python3
"""Opens `mesh page` in Chromium, and prints what it shows as JSON.

    browse.py [--pictures FOLDER [--height PIXELS]] [--visits N] [NAMESPACE/NAME=TEXT | =TEXT]…

Each argument is a view, the overview where it has no name, and a text to wait for. Run it in a network namespace without a
way out: browsers call their makers. Chromium is driven over its debugging pipe, which needs no library.
"""

import argparse
import base64
import fcntl
import json
import os
import subprocess
import tempfile
import time
from typing import Any

PATIENCE = 150
SCREENS = {"wide": (1280, 900), "phone": (375, 740)}
FACTS = """({
    text: document.getElementById('view').innerText,
    foreign: document.querySelectorAll('main img, main script, main i').length,
    boxes: document.querySelectorAll('.map rect').length,
    overflow: document.documentElement.scrollWidth - document.documentElement.clientWidth,
    background: getComputedStyle(document.body).backgroundColor,
})"""


class Browser:
    def __init__(self, profile: str) -> None:
        # Above 3 and 4, where Chromium wants them.
        ends = (*os.pipe(), *os.pipe())
        its_input, orders, answers, its_output = (fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, 20) for end in ends)
        self.process = subprocess.Popen(
            ["bash", "-c", f'exec "$@" 3<&{its_input} 4>&{its_output}', "bash", "chromium", "--headless", "--no-sandbox",
             "--no-zygote", "--disable-gpu", "--disable-crash-reporter", "--disable-dev-shm-usage", "--no-first-run",
             "--disable-background-networking", "--disable-component-update", "--remote-debugging-pipe",
             f"--user-data-dir={profile}"],
            pass_fds=(its_input, its_output), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        for end in (*ends, its_input, its_output):
            os.close(end)
        self.orders, self.answers, self.pending = orders, answers, b""
        self.number, self.session = 0, {}
        self.errors: list[str] = []
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = {"sessionId": self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]}
        self.call("Runtime.enable")
        self.call("Log.enable")

    def call(self, method: str, **parameters: Any) -> dict:
        self.number += 1
        order = {"id": self.number, "method": method, "params": parameters, **self.session}
        os.write(self.orders, json.dumps(order).encode() + b"\0")
        while True:
            while b"\0" not in self.pending:
                if not (more := os.read(self.answers, 1 << 20)):
                    raise SystemExit("Chromium has ended")
                self.pending += more
            first, self.pending = self.pending.split(b"\0", 1)
            message = json.loads(first)
            entry = message.get("params", {}).get("entry", {})
            if message.get("method") == "Runtime.exceptionThrown" or entry.get("source") == "security":
                self.errors.append(json.dumps(message["params"]))
            if message.get("id") == self.number:
                return message.get("result", {})

    def value(self, expression: str) -> Any:
        return self.call("Runtime.evaluate", expression=expression, returnByValue=True).get("result", {}).get("value")

    def wait(self, condition: str) -> Any:
        deadline = time.monotonic() + PATIENCE
        while not (value := self.value(condition)):
            if self.errors or time.monotonic() > deadline:
                raise SystemExit(f"never so: {condition}\n{self.errors}\n{self.value('document.body.innerText')}")
            time.sleep(0.1)
        return value

    def look(self, screen: str, scheme: str, picture: str | None, cut: int | None) -> dict:
        width, height = SCREENS[screen]
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        self.wait(f"innerWidth === {width} && (render(), true)")
        if picture:
            clip = {"x": 0, "y": 0, "width": width, "height": cut or self.value("document.body.scrollHeight"), "scale": 1}
            with open(f"{picture}-{screen}-{scheme}.png", "wb") as file:
                file.write(base64.b64decode(
                    self.call("Page.captureScreenshot", captureBeyondViewport=True, clip=clip)["data"]))
        return self.value(FACTS)

    def end(self) -> None:
        self.process.terminate()
        self.process.wait()


def private_kilobytes(process: int) -> int:
    with open(f"/proc/{process}/smaps_rollup") as file:
        return sum(int(line.split()[1]) for line in file if line.startswith("Private_Dirty"))


def visit(browser: Browser, page: subprocess.Popen, options: argparse.Namespace) -> dict:
    found: dict = {"first_view_ms": [], "views": []}
    for _ in range(options.visits):
        browser.call("Page.navigate", url="about:blank")
        browser.call("Page.navigate", url=page.stdout.readline().strip())
        found["first_view_ms"].append(round(browser.wait("performance.getEntriesByName('first view')[0]?.startTime")))
    for view in options.views:
        name, text = view.split("=", 1)
        browser.value(f"location.hash = {json.dumps(name)}")
        browser.wait(f"routes().every(isLoaded) && document.body.innerText.includes({json.dumps(text)})")
        picture = options.pictures and f"{options.pictures}/{name.replace('/', '-') or 'overview'}"
        found["views"] += [
            browser.look(screen, scheme, picture, options.height) for screen in SCREENS for scheme in ("light", "dark")]
    return {**found, "errors": browser.errors, "private_kb": private_kilobytes(page.pid)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pictures")
    parser.add_argument("--height", type=int)
    parser.add_argument("--visits", type=int, default=1)
    parser.add_argument("views", nargs="*")
    options = parser.parse_args()
    page = subprocess.Popen(["mesh", "page"], stdout=subprocess.PIPE, text=True)
    try:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
            browser = Browser(profile)
            try:
                print(json.dumps(visit(browser, page, options)))
            finally:
                browser.end()
    finally:
        page.terminate()
        page.wait()


if __name__ == "__main__":
    main()
