"""Makes the file calls of databases and mail servers in the current directory, or verifies their results.

    file_calls.py write|verify
"""

import mmap
import os
import stat
import struct
import sys
from pathlib import Path

CONTENT = bytes(range(256)) * 8192
MAPPED = b"mapped"
ACL_NAME = "system.posix_acl_access"
NO_ID = 0xFFFFFFFF
# This is user::rw-, user:71:r--, group::---, mask::r--, other::---, in the format of linux/posix_acl_xattr.h.
ACL_ENTRIES = ((0x01, 6, NO_ID), (0x02, 4, 71), (0x04, 0, NO_ID), (0x10, 4, NO_ID), (0x20, 0, NO_ID))
ACL = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in ACL_ENTRIES)


def write():
    directory = os.open(".", os.O_RDONLY | os.O_DIRECTORY)
    with open("draft", "w+b") as file:
        file.write(CONTENT)
        file.flush()
        os.fsync(file.fileno())
        with mmap.mmap(file.fileno(), 0) as mapping:
            mapping[:len(MAPPED)] = MAPPED
            mapping.flush()
        os.fdatasync(file.fileno())
    os.mkdir("directory")
    os.link("draft", "directory/link")
    os.rename("draft", "renamed")
    os.symlink("renamed", "symlink")
    os.mkfifo("fifo")
    os.setxattr("renamed", "user.colour", b"green")
    Path("shared").write_text("shared\n")
    os.setxattr("shared", ACL_NAME, ACL)
    unnamed = os.open(".", os.O_TMPFILE | os.O_WRONLY, 0o600)
    os.write(unnamed, b"unnamed")
    # Python calls linkat, which follows the descriptor's link, only if it is given a directory.
    os.link(f"/proc/self/fd/{unnamed}", "unnamed", dst_dir_fd=directory)
    os.fsync(unnamed)
    os.fsync(directory)
    print("written")


def verify():
    names = {"seed", "private", "directory", "renamed", "symlink", "fifo", "shared", "unnamed"}
    facts = {
        "the names": {name for name in os.listdir() if not name.startswith(".")} == names,
        "the written and mapped bytes": Path("renamed").read_bytes() == MAPPED + CONTENT[len(MAPPED):],
        "the hard link": os.path.samefile("renamed", "directory/link") and os.stat("renamed").st_nlink == 2,
        "the symbolic link": os.readlink("symlink") == "renamed",
        "the FIFO": stat.S_ISFIFO(os.stat("fifo").st_mode),
        "the attribute": os.getxattr("renamed", "user.colour") == b"green",
        # The user's id in the ACL differs outside a user namespace, so only the ACL's size and mask are compared.
        "the ACL": len(os.getxattr("shared", ACL_NAME)) == len(ACL) and os.stat("shared").st_mode & 0o777 == 0o640,
        "the file of O_TMPFILE": Path("unnamed").read_bytes() == b"unnamed",
    }
    if wrong := [name for name, holds in facts.items() if not holds]:
        sys.exit(f"wrong: {', '.join(wrong)}")
    print("verified")


{"write": write, "verify": verify}[sys.argv[1]]()
