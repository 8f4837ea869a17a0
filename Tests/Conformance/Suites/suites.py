"""The suites: what each runs, and how its output is read."""

import collections
import os
import re
import shutil
import xml.etree.ElementTree

from cache import HERE, ROOT


class Result:
    """The names of tests by how they ended; of those that failed with what was said."""

    def __init__(self, output=""):
        self.passed, self.failed, self.skipped, self.output = [], {}, [], output

    def line(self, name):
        return f"{name}: passed {len(self.passed)}, failed {len(self.failed)}, skipped {len(self.skipped)}"


class Pytest:
    """Anything that pytest runs."""

    def __init__(self, name, where, tests, brief=None, datapath="veth", programs=(), limit=900, options=()):
        self.name, self.where, self.tests = name, where, tests
        self.brief, self.options = tests if brief is None else brief, options
        self.datapath, self.programs, self.limit = datapath, programs, limit

    def run(self, cache, server, long, only=None):
        for program in self.programs:
            cache.program(program)
        folder = cache.python_source(self.where) if self.where else HERE
        report = f"{server.folder}/report.xml"
        python = cache.python()
        output, code = server.run(
            [python, "-m", "pytest", "-q", "-p", "no:cacheprovider", "--timeout=60", "--tb=short",
             f"--junitxml={report}", f"--basetemp={server.folder}/files", f"--rootdir={folder}",
             *(only or (self.tests if long else self.brief)), *self.options],
            self.limit, cwd=folder, PATH=f"{os.path.dirname(python)}:{server.environment['PATH']}")
        result = Result(output)
        if not os.path.exists(report):
            result.failed["the run"] = f"no end after {self.limit} s" if code is None else output.strip()[-500:]
            return result
        for case in xml.etree.ElementTree.parse(report).iter("testcase"):
            self.count(case, result)
        return result

    def count(self, case, result):
        place = re.sub(r"^(Tests\.Conformance\.Suites\.|clients\.|tests\.|huey\.tests\.)+", "", case.get("classname"))
        name = f"{place}::{case.get('name')}"
        problem = case.find("failure")
        if problem is None:
            problem = case.find("error")
        if problem is not None:
            result.failed[name] = (problem.get("message") or "").split("\n")[0][:200]
        elif case.find("skipped") is not None:
            result.skipped.append(name)
        else:
            result.passed.append(name)


class TclSuite:
    """Redis's or Valkey's own suite at an external server, a unit at a time: one that hangs doesn't hide the others."""

    datapath = "veth"
    # Not unit/auth, which needs servers of its own.
    UNITS = ["unit/" + unit for unit in """
        type/string type/incr type/list type/list-2 type/list-3 type/set type/zset type/hash type/stream
        type/stream-cgroups keyspace scan sort expire other multi quit pubsub bitops bitfield geo hyperloglog dump protocol
        violations scripting functions introspection introspection-2 info-command slowlog pause lazyfree querybuf
        tracking""".split()] + ["integration/redis-cli"]
    # What a server of another kind can't have, in the suite's own words.
    TAGS = ("-needs:repl -needs:debug -needs:save -needs:config-maxmemory -needs:latency -needs:local-process "
            "-large-memory -cluster")
    SECONDS = 400
    # A strong state invalidates more than these expect, or before the reply to the own write. The next tests would read
    # those messages as their replies.
    NOT_IN_STRONG = ("Tracking NOLOOP mode in standard mode works", "Tracking NOLOOP mode in BCAST mode works",
                     "Invalid keys should not be tracked for scripts in NOLOOP mode",
                     "Tracking gets notification of expired keys",
                     "hdel deliver invalidate message after response in the same connection",
                     "Tracking invalidation message is not interleaved with transaction response",
                     "Unblocked BLMOVE gets notification after response",
                     "flushdb tracking invalidation message is not interleaved with transaction response",
                     "Tracking only occurs for scripts when a command calls a read-only command")
    # These need FUNCTION KILL or SCRIPT KILL. On a busy machine their endless script would fail the next tests with BUSY.
    ENDLESS = ("FUNCTION - test function kill", "FUNCTION - test script kill not working on function",
               "FUNCTION - test function kill not working on eval",
               "Timedout read-only scripts can be killed by SCRIPT KILL",
               "Timedout read-only scripts can be killed by SCRIPT KILL even when use pcall",
               "Timedout script does not cause a false dead client")

    def __init__(self, name, package, brief=(), units=UNITS, release=None, options=(), unskips=False):
        """UNSKIPS: each unit's first server is the external one, though the unit says that it can't be."""
        self.name, self.package, self.brief, self.units = name, package, brief, units
        self.release, self.options, self.unskips = release, options, unskips

    def run(self, cache, server, long, only=None):
        units = [unit for unit in self.units if unit in only] if only else self.units if long else self.brief
        cache.program("tclsh8.6")
        place = f"{server.folder}/source"
        shutil.copytree(cache.debian_source(self.package, self.release), place,
                        ignore=shutil.ignore_patterns("deps", "src", "modules"))
        os.mkdir(f"{place}/src")
        for program in ("cli", "benchmark"):
            os.symlink(cache.program(f"redis-{program}"), f"{place}/src/{self.package}-{program}")
        skips = [word for test in self.NOT_IN_STRONG for word in ("--skiptest", test) if "strong" in server.prefix]
        skips += [word for test in self.ENDLESS for word in ("--skiptest", test)]
        result = Result()
        for unit in units:
            if self.unskips:
                unskip(f"{place}/tests/{unit}.tcl")
            output, code = server.run(
                ["./runtest", "--host", server.host, "--port", str(server.port), "--durable", "--single", unit,
                 "--tags", self.TAGS, *self.options, *skips], self.SECONDS, cwd=place)
            result.output += f"== {unit}\n{output}"
            self.read(unit, output, code, result)
        return result

    def read(self, unit, output, code, result):
        """One line a test: `[ok]: name (2 ms)`, `[err]: name in tests/unit/x.tcl`, and what was said in the next."""
        lines = output.split("\n")
        seen = collections.Counter()
        for number, line in enumerate(lines):
            kind, _, rest = line.partition("]: ")
            name = f"{unit}: " + re.sub(r" in tests/\S+$| \(\d+ ms\)$", "", rest).strip()
            if kind in ("[ok", "[err"):
                # Some tests run twice under one name.
                seen[name] += 1
                name += f" [{seen[name]}]" if seen[name] > 1 else ""
            if kind == "[ok":
                result.passed.append(name)
            elif kind in ("[skip", "[ignore"):
                result.skipped.append(name)
            elif kind == "[err":
                result.failed[name] = " ".join(lines[number + 1:number + 3])[:300]
            elif kind == "[exception":
                result.failed[f"{unit}: the unit ends early"] = rest[:200]
        if code is None:
            last = name_of_last(lines)
            result.failed[f"{unit}: the unit hangs"] = f"no end after {self.SECONDS} s; the last to end was: {last}"


def unskip(path):
    """Keeps the first block of tests alone, without its tag `external:skip`."""
    with open(path) as file:
        text = file.read()
    end = text.index("\n}\n", text.index("start_server")) + 3
    with open(path, "w") as file:
        file.write(text[:end].replace("external:skip", "", 1))


def name_of_last(lines):
    ended = [line for line in lines if line.startswith("[")]
    return ended[-1] if ended else "none"


class Commands:
    """Random commands, each reply compared with redis-server's, which runs beside the client."""

    name, datapath = "commands", "veth"
    brief = True

    def run(self, cache, server, long, only=None):
        command = ["python3", f"{ROOT}/Tests/Conformance/StateProbe/compare.py", "--server", f"{server.host}:{server.port}",
                   "--redis", cache.program("redis-server"), "--commands", "300000" if long else "20000"]
        # The long form tries others each time.
        command += [] if long else ["--seed", "1"]
        output, code = server.run(command, 900)
        result = Result(output)
        if code == 0:
            result.passed.append("random commands")
        else:
            result.failed["random commands"] = output.strip()[-500:]
        return result


# Five of Valkey's tests are left out, since their failure takes the rest of their unit along.
VALKEY_OPTIONS = (
    "--ignore-encoding",
    # It waits for ever for the event `expired` of a key whose EXPIRE is in the past; Redis 7.0 publishes `del`.
    "--skiptest", "Keyspace notification: expired event (Expiration time is already expired)",
    # Redis 7.0 tracks all keys that a script declares. The invalidation too many is then read as the next tests' replies.
    "--skiptest", "Tracking only occurs for scripts when a command calls a read-only command",
    # It wants a single client whose last command is EXEC, and otherwise leaves a client blocked.
    "--skiptest", "BRPOPLPUSH does not affect WATCH while still blocked",
    # It reads `total_blocking_keys` of INFO, which came with Redis 7.2, and leaves a client blocked.
    "--skiptest", "Blocking XREADGROUP for stream key that has clients blocked on list",
    # No key is ever evicted here, and it leaves `maxmemory` at one byte.
    "--skiptest", "Test eviction is skipped during client pause",
)

SUITES = [
    Pytest("redis-cli", None, ["clients/test_redis_cli.py"], programs=("redis-cli",)),
    Pytest("redis-benchmark", None, ["clients/test_redis_benchmark.py"], programs=("redis-benchmark",)),
    Pytest("redis-py", None, ["clients/test_redis_py.py"], datapath="slirp"),
    Pytest("huey", "huey", ["huey/tests"], brief=[]),
    Pytest("rq", "rq", ["tests"], brief=[]),
    Pytest("redis-py-own", "redis", [f"tests/test_{name}.py" for name in (
        "commands", "encoding", "function", "hash", "lock", "monitor", "pipeline", "pubsub", "scripting")], brief=[],
        options=("-m", "not onlycluster and not redismod and not replica and not ssl")),
    TclSuite("redis-tcl", "redis", ["unit/type/incr", "unit/quit", "unit/info-command"]),
    # Units that are written for a server of their own, and need none.
    TclSuite("redis-tcl-more", "redis", units=["unit/pubsubshard", "unit/info", "unit/acl-v2", "unit/acl"], unskips=True),
    # Debian 12 has no Valkey. Its encodings, and its limits for them, are those of later versions.
    TclSuite("valkey-tcl", "valkey", units=TclSuite.UNITS[:-1], release="trixie", options=VALKEY_OPTIONS),
    Commands(),
]

# These run only when they are named: their sources come from another release of Debian.
NAMED_ONLY = {"valkey-tcl"}
