"""Follows a page as its reader would, and knows which of its commands are left."""

import os
import re
import time

from matching import compare
from pages import File, Page
from world import Failure

TIMEOUT = int(os.environ.get("MESH_TEST_SECONDS", 180))
# These change nothing, so they are repeated until they print what the page shows. Every other command is typed once.
LOOKS = re.compile(
    r"mesh (ps|check|alerts|hosts|volume list|site list|top --once)( --\S+)*( \|.*)?$|mesh (ps|why|history|logs|explain|ping) |mesh why$"
    r"|curl (?!-d )|mesh-launch --name client |mesh exec .* GET \w+$")


def wait_for(event, test):
    """Returns the first true result of the test."""
    deadline, pause = time.monotonic() + TIMEOUT, 0.2
    while not (result := test()):
        if time.monotonic() > deadline:
            raise Failure(f"waited {TIMEOUT} s in vain for {event() if callable(event) else event}")
        time.sleep(pause)
        pause = min(pause * 1.5, 1.5)
    return result


def expect(found, wanted):
    if wanted not in found:
        raise Failure(f"{wanted!r} is missing in:\n{found}")


class Reader:
    def __init__(self, name, terminal):
        """`terminal` gives the terminal of a host by its name."""
        self.page, self.terminal = Page(name), terminal
        self.values, self.host = {}, "a"

    def section(self, heading=None, fails=None):
        """Follows all blocks below a heading that are left, or those of the whole page."""
        blocks = [block for block in self.page.blocks if heading is None or heading in block.headings]
        if not blocks:
            raise Failure(f"{self.page.path} has no block below the heading {heading}")
        for block in blocks:
            self.follow(block.steps, fails)

    def block(self, text, fails=None):
        """Follows the next block that has this text in a command or its output."""
        for block in self.page.blocks:
            if any(not step.typed and text in "\n".join([step.text, *getattr(step, "shown", [])]) for step in block.steps):
                return self.follow(block.steps, fails)
        raise Failure(f"{self.page.path} has no further block with: {text}")

    def follow(self, steps, fails=None):
        """`fails` is a part of the command that has to exit with an error."""
        for step in steps:
            if step.typed:
                continue
            if isinstance(step, File):
                self.terminal(self.host).type(f"cat >{step.name} <<'END'\n{step.text}END")
            else:
                self.type(step, bool(fails) and fails in step.text)
            step.typed = True

    def type(self, command, fails):
        self.host, line = command.host, command.text
        for shown, real in self.values.items():
            line = line.replace(shown, real)
        shown, looks, begun = command.shown, LOOKS.match(line), time.monotonic()
        status = output = None

        def fits():
            nonlocal status, output
            status, output = self.terminal(self.host).type(line)
            # An alert's text ends with the place of its page, which depends on the installation.
            values = compare(shown, output, open_ended=line == "mesh alerts") if shown else {}
            self.values.update(values or {})
            return values is not None and (bool(looks and shown) or (status != 0) == fails)

        def difference():
            return "\n".join([f"{self.page.path}:{command.line}: {self.host}$ {line}", "--- the page shows", *shown,
                              f"--- it exited with {status}, and printed", output])

        if looks:
            wait_for(lambda: "this:\n" + difference(), fits)
        elif not fits():
            raise Failure(difference())
        print(f"{self.host}$ {line}    [{time.monotonic() - begun:.1f} s]\n{output}".rstrip(), flush=True)

    def finish(self):
        left = [step for step in self.page.steps() if not step.typed]
        if left:
            raise Failure("\n".join(f"{self.page.path}:{step.line}: no test types: {step.text}" for step in left))
