"""An interactive shell at a terminal, since mesh prints other text there than into a pipe."""

import fcntl
import os
import re
import select
import struct
import subprocess
import termios
import time

from world import Failure

TIMEOUT = 600
PROMPT = re.compile(rb"<<status (\d+)>>")
SET_UP = "set +o emacs +o history -o pipefail; stty -echo; unset PROMPT_COMMAND; PS2=; PS1='<<status $?>>'"


class Terminal:
    def __init__(self, words):
        """The words start a bash, and make this terminal its controlling one."""
        self.master, slave = os.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 50, 200, 0, 0))
        self.process = subprocess.Popen(words, stdin=slave, stdout=slave, stderr=slave)
        os.close(slave)
        self.read(re.compile(rb"[$#] "), "the login")
        self.type(SET_UP)

    def read(self, end, subject):
        data, deadline = b"", time.monotonic() + TIMEOUT
        while not (found := end.search(data)):
            if not select.select([self.master], [], [], max(0, deadline - time.monotonic()))[0]:
                raise Failure(f"{subject} took more than {TIMEOUT} s:\n{screen(data)}")
            try:
                data += os.read(self.master, 65536)
            except OSError:
                raise Failure(f"the shell ended during {subject}:\n{screen(data)}") from None
        return found, screen(data[:found.start()])

    def type(self, line):
        """The exit status, and the text that stays on the screen."""
        os.write(self.master, line.encode() + b"\n")
        found, text = self.read(PROMPT, f"`{line}`")
        return int(found[1]), text

    def close(self):
        os.close(self.master)
        self.process.kill()
        self.process.wait()


def screen(data):
    """Without colours, lines of progress, and the shell's notes on jobs."""
    text = re.sub(r"\x1b\[[0-9;?]*[A-Za-z]|\x1b[78]", "", data.decode(errors="replace"))
    lines = [line.rstrip("\r").rpartition("\r")[2] for line in text.split("\n")]
    return "\n".join(line for line in lines if not re.match(r"\[\d+\][-+ ]|Progress: |Copying (blob|config) ", line)).rstrip()
