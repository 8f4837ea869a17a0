"""The program of every launch. It runs each line of its input as Python, and answers each with a line of JSON."""

import faulthandler
import importlib
import json
import resource
import sys
import traceback

import differences

MODULES = ("fcntl", "mmap", "os", "scenarios", "seeds", "sqlite3", "system", "tools", "trees")


class Names(dict):
    """Imports a module at its first use, since most launches need few of them."""

    def __missing__(self, name: str):
        if name not in MODULES:
            raise KeyError(name)
        return importlib.import_module(name)


def evaluate(line: str, names: Names):
    try:
        code = compile(line, "<request>", "eval")
    except SyntaxError:
        code = compile(line, "<request>", "exec")
    return eval(code, {}, names)


def main() -> None:
    faulthandler.enable()
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(limit, 4096), limit))
    names = Names()
    for line in sys.stdin:
        differences.used.clear()
        try:
            answer = {"value": evaluate(line, names)}
        except differences.Mismatch as mismatch:
            answer = {"problem": str(mismatch)}
        except Exception:
            answer = {"problem": traceback.format_exc(limit=-3)}
        print(json.dumps({**answer, "differences": differences.used}, default=repr), flush=True)


if __name__ == "__main__":
    main()
