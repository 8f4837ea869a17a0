"""Draws calls and their arguments. It prefers the files that exist in the plain directory, so that most calls work."""

import fcntl
import inspect
import mmap
import os
import random
import stat

import system
from calls import BLOCK, CALLS, Side
from trees import SET_TIMES_END, walk

NAMES = ("a", "b", "c", "d", "e", "f", "g", "h")
ODD_NAMES = (os.fsdecode(b"\xff\xfe"), "n" * 255, "n" * 256, "two words\n", "é", "...", "-")
ATTRIBUTES = ("user.a", "user.b", "user.a", "user.b", "user." + "n" * 250, "user.", "trusted.a", "unknown.a")
SLOTS, MAPPINGS = 8, 3
PARAMETERS = {function: list(inspect.signature(function).parameters)[1:] for function in CALLS}


class Draw:
    def __init__(self, seed: int, plain: Side) -> None:
        self.random = random.Random(seed)
        self.pick = self.random.choice
        self.plain = plain
        self.users = system.available_users()
        # Each seed stresses some calls and omits others, which reaches states that an even mixture rarely does.
        self.weights = [weight * self.pick((1, 1, 1, 3, 0 if weight < 5 else 1)) for weight in CALLS.values()]
        self.root_share = self.pick((0.3, 0.6, 0.9))
        self.paths: list[tuple[str, int]] = []

    def step(self) -> tuple:
        """Returns the user, the slot of the working directory or None for the root, the call, and its arguments."""
        user = 0 if self.chance(self.root_share) else self.pick(self.users)
        directories = self.slots_of(stat.S_ISDIR)
        place = self.pick(directories) if directories and self.chance(0.15) else None
        base = self.plain.root if place is None else f"/proc/self/fd/{self.plain.files[place]}"
        self.paths = [(path, found.st_mode) for path, found in walk(base)]
        function = self.random.choices(list(CALLS), self.weights)[0]
        arguments = {name: getattr(self, name)() for name in PARAMETERS[function]}
        # For other users this call has an expected difference, which the scenario `set-id-bits` checks.
        if arguments.get("owner") == arguments.get("group") == -1:
            user = 0
        return user, place, function, arguments

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def some_of(self, share: float, *flags: int) -> int:
        return sum(flag for flag in flags if self.chance(share))

    def slots_of(self, is_kind) -> list[int]:
        return [slot for slot, file in sorted(self.plain.files.items()) if is_kind(os.fstat(file).st_mode)]

    def path_of(self, is_kind, first: int = 0) -> str:
        paths = [path for path, mode in self.paths[first:] if is_kind(mode)]
        return self.pick(paths) if paths and self.chance(0.92) else self.any_path()

    def name(self) -> str:
        return self.pick(ODD_NAMES if self.chance(0.1) else NAMES)

    def path(self):
        return self.pick(self.paths[1:] or self.paths)[0]

    def new_path(self):
        parents = [path for path, mode in self.paths if stat.S_ISDIR(mode) and path.count("/") < 3]
        parent = self.pick(parents) if self.chance(0.95) else self.path()
        return f"{parent}/{self.name()}".removeprefix("./")

    def any_path(self):
        return self.pick((self.path, self.new_path))() + "/" * self.chance(0.03)

    def file(self):
        return self.path_of(stat.S_ISREG)

    def directory(self):
        return self.path_of(stat.S_ISDIR)

    def subdirectory(self):
        return self.path_of(stat.S_ISDIR, first=1)

    def symbolic_link(self):
        return self.path_of(stat.S_ISLNK)

    def target(self):
        # No target is absolute or contains "..", so no call can leave its directory.
        return self.pick((self.name(), self.name(), self.path(), "long/" * 30, "x" * 4095, "x" * 4096))

    def new_slot(self):
        return self.random.randrange(SLOTS)

    def slot(self):
        files = self.slots_of(stat.S_ISREG)
        return self.pick(files) if files and self.chance(0.92) else self.new_slot()

    def new_mapping(self):
        return self.random.randrange(MAPPINGS)

    def mapping(self):
        return self.pick(sorted(self.plain.mappings) or [0])

    def sharing(self):
        return self.pick((mmap.MAP_SHARED, mmap.MAP_SHARED, mmap.MAP_PRIVATE))

    def open_flags(self):
        access = self.pick((os.O_RDWR, os.O_RDWR, os.O_RDWR, os.O_RDONLY, os.O_WRONLY))
        rare = self.some_of(0.03, os.O_PATH, os.O_NOFOLLOW, os.O_NOATIME, self.pick((os.O_SYNC, os.O_DSYNC)))
        return os.O_NONBLOCK | access | rare | self.some_of(0.15, os.O_TRUNC, os.O_APPEND)

    def create_flags(self):
        return os.O_CREAT | self.open_flags() | self.some_of(0.3, os.O_EXCL)

    def mode(self):
        usual = self.pick((0o666, 0o666, 0o777, 0o777, 0o644, 0o660, 0o444, self.random.randrange(0o1000)))
        return usual | self.some_of(0.2, stat.S_ISUID, stat.S_ISGID)

    def directory_mode(self):
        usual = self.pick((0o777, 0o777, 0o777, 0o775, 0o755, self.random.randrange(0o1000)))
        return usual | self.some_of(0.25, stat.S_ISGID, stat.S_ISVTX)

    def mask(self):
        return self.pick((0, 0, 0o002, 0o022, 0o077, 0o277))

    def node_type(self):
        return self.pick((stat.S_IFREG, stat.S_IFIFO, stat.S_IFSOCK))

    def offset(self):
        near_block = max(0, self.random.randrange(12) * BLOCK + self.pick((-1, 0, 0, 1)))
        return self.pick((0, near_block, near_block, self.random.randrange(20_000), self.random.randrange(300_000)))

    def length(self):
        if self.chance(0.02):
            # This exceeds the largest request of FUSE.
            return (1 << 20) + self.random.randrange(2 * BLOCK)
        return self.pick((0, 1, BLOCK, 2 * BLOCK, *(self.random.randrange(end) for end in (200, 9000, 9000, 140_000))))

    def salt(self):
        return self.random.randrange(1000)

    def switch(self):
        return self.chance(0.5)

    def fallocate_mode(self):
        keep, punch, zero = system.KEEP_SIZE, system.PUNCH_HOLE, system.ZERO_RANGE
        return self.pick((0, keep, punch | keep, punch | keep, zero, zero | keep, punch))

    def rename_flags(self):
        return self.pick((0, 0, 0, system.RENAME_NOREPLACE, system.RENAME_EXCHANGE))

    def owner(self):
        return self.pick((-1, *system.USERS))

    def group(self):
        return self.pick((-1, *system.GROUPS))

    def times(self):
        pair = tuple(self.random.randrange(-SET_TIMES_END // 10, SET_TIMES_END) for _ in range(2))
        return {"ns": pair} if self.chance(0.8) else {}

    def attribute(self):
        return self.pick(ATTRIBUTES)

    def any_attribute(self):
        return self.pick((self.attribute(), self.attribute(), system.ACCESS_ACL, system.DEFAULT_ACL))

    def attribute_length(self):
        return self.pick((0, 1, 20, 200, 600))

    def attribute_flags(self):
        return self.pick((0, 0, os.XATTR_CREATE, os.XATTR_REPLACE))

    def entries(self):
        owner, user, group, named_group, mask, others = (self.pick((7, 7, 7, 6, 5, 4, 0)) for _ in range(6))
        named = [
            (self.pick(ids), rights) if self.chance(0.7) else None
            for ids, rights in ((self.users, user), (system.GROUPS, named_group))
        ]
        return owner, named[0], group, named[1], mask, others

    def flock_kind(self):
        return self.pick((fcntl.LOCK_SH, fcntl.LOCK_EX, fcntl.LOCK_UN))

    def lock_command(self):
        return self.pick((fcntl.F_SETLK, fcntl.F_GETLK, fcntl.F_OFD_SETLK, fcntl.F_OFD_GETLK))

    def lock_kind(self):
        return self.pick((fcntl.F_RDLCK, fcntl.F_WRLCK, fcntl.F_WRLCK, fcntl.F_UNLCK))

    other_slot = slot
    other_offset = offset
