"""Runs other projects' tests in both directories. Their results in the plain directory are the expected ones."""

import os
import re
import subprocess
import sys
from pathlib import Path

from differences import Mismatch, judge
from seeds import make_sides

FIO_ENGINES = ("psync", "mmap", "io_uring")
# These are the operations of each stressor in a brief run. Stressors that sync or watch all file systems are left out.
STRESSORS = {
    "access": 100, "chdir": 2, "chmod": 10, "chown": 50, "copy-file": 20, "dentry": 300, "dir": 300, "dirdeep": 20,
    "dirmany": 300, "fallocate": 2, "fcntl": 100, "filename": 100, "flock": 200, "fpunch": 2, "fsize": 2, "hdd": 100,
    "lease": 100, "link": 1, "locka": 200, "lockf": 200, "lockofd": 200, "msync": 20, "readahead": 100, "rename": 200,
    "seek": 200, "sendfile": 20, "symlink": 1, "sync-file": 5, "touch": 200, "utime": 100, "xattr": 1,
}  # fmt: skip
STRESSOR_OPTIONS = {
    "chdir": "--chdir-dirs=64",
    "copy-file": "--copy-file-bytes=128M",
    "dentry": "--dentries=300",
    "dir": "--dir-dirs=300",
    "dirdeep": "--dirdeep-inodes=200",
    "fallocate": "--fallocate-bytes=4M",
    "hdd": "--hdd-bytes=4M",
    "msync": "--msync-bytes=1M",
    "readahead": "--readahead-bytes=4M",
    "seek": "--seek-size=4M",
    "sync-file": "--sync-file-bytes=4M",
}
PYTHON_TESTS = (
    "test_os", "test_posix", "test_shutil", "test_fileio", "test_file", "test_mmap", "test_fcntl", "test_tempfile",
    "test_pathlib", "test_glob", "test_stat", "test_mailbox", "test_dbm_dumb",
)  # fmt: skip


def execute(words: list[str], text: str = "") -> tuple[int, str]:
    done = subprocess.run(
        words,
        input=text,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        env={**os.environ, "TMPDIR": os.getcwd()},
        check=False,
    )
    print(os.getcwd(), *words, done.stdout[-3000:], file=sys.stderr)
    return done.returncode, done.stdout


def in_both(name: str, function, *arguments) -> list:
    results = []
    for side in make_sides(name):
        os.umask(0o022)
        os.chmod(side.root, 0o755)
        os.chdir(side.root)
        results.append(function(*arguments))
    os.chdir("/")
    return results


def compare_exits(name: str, words: list[str]) -> str | None:
    """Returns a note if the program fails in both directories, since the comparison then proves nothing."""
    (plain, _), (served, output) = in_both(name, execute, words)
    if plain != served:
        raise Mismatch(f"exit code: plain {plain}, served {served}\n{' '.join(words)}\n{output[-1500:]}")
    return f"it also fails in the plain directory: {output.strip()[-200:]!r}" if plain else None


def fio(engine: str, is_long: bool) -> str | None:
    words = ["fio", f"--ioengine={engine}", "--verify=crc32c", "--verify_fatal=1", "--rw=randwrite", "--iodepth=8"]
    words += [f"--size={128 if is_long else 4}m", "--end_fsync=1", "--unlink=1", "--thread", "--minimal"]
    words += ["--name=mixed", "--bsrange=4k-128k", "--numjobs=2", "--name=synced", "--bs=16k", "--fdatasync=64"]
    if engine != "mmap":
        words += ["--name=direct", "--bs=64k", "--direct=1", "--name=unaligned", "--bs=5000"]
    return compare_exits(f"fio-{engine}", words)


def stress(stressor: str, is_long: bool) -> str | None:
    count = STRESSORS[stressor] * (40 if is_long else 1)
    words = ["stress-ng", f"--{stressor}={1 + is_long}", f"--{stressor}-ops={count}", "--verify", "--temp-path=."]
    words += [f"--timeout={5 if is_long else 1}", *STRESSOR_OPTIONS.get(stressor, "").split()]
    return compare_exits(f"stress-{stressor}", words)


def pjdfstest(group: str) -> None:
    def verdicts() -> dict:
        found = {}
        for script in sorted(Path("/pjdfstest/tests", group).glob("*.t")):
            for verdict, number, rest in re.findall(r"^(ok|not ok) (\d+)(.*)", execute(["sh", str(script)])[1], re.M):
                # Tests of device nodes fail in both directories. Their results can contain inode numbers, so only
                # their errors are compared.
                error = re.search(r", got( E[A-Z]+)$", rest)
                found[f"{script.name} {number}"] = verdict + (error[1] if error else "")
        return found

    judge_all(*in_both(f"pjdfstest-{group}", verdicts))


def python_test(module: str) -> None:
    def verdicts() -> dict:
        output = execute([sys.executable, "-B", "-m", "unittest", "-v", f"test.{module}"])[1]
        return dict(re.findall(r"^\w+ \((\S+)\)(?:\n.*)?? \.\.\. (ok|FAIL|ERROR|skipped)", output, re.M))

    judge_all(*in_both(module, verdicts))


def judge_all(plain: dict, served: dict) -> None:
    if "ok" not in plain.values():
        raise Mismatch("no test passes in the plain directory")
    different = [name for name in plain | served if plain.get(name) != served.get(name)]
    if different:
        raise Mismatch("\n".join(f"{name}: plain {plain.get(name)}, served {served.get(name)}" for name in different))


def lmdb() -> None:
    """LMDB reads through a mapping what it has written by calls, and keeps its locks in another mapping."""

    def dumps() -> list:
        os.mkdir("first")
        os.mkdir("copy")
        header = "VERSION=3\nformat=print\ntype=btree\nmapsize=268435456\nHEADER=END\n"
        for turn in range(5):
            rows = "".join(f" key{number * 7919 % 9973}\n {str(turn) * (number % 900 + 1)}\n" for number in range(4000))
            if (done := execute(["mdb_load", "first"], f"{header}{rows}DATA=END\n"))[0]:
                raise Mismatch(f"mdb_load in {os.getcwd()}: {done[1]}")
        return [execute(words.split()) for words in ("mdb_copy -c first copy", "mdb_dump first", "mdb_dump copy")]

    judge("dumps", *in_both("lmdb", dumps))
