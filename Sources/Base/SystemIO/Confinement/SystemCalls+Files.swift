// The system calls for a process's own files and directories (logs, records, addresses and socket paths), and for the files of
// the host's resolver.

import CLinuxShims
import Glibc

extension SystemCalls {
    package static let files: [SystemCall] =
        [
            SystemCall("openat", SYS_openat, because: "logs, records, own state; the resolver's files"),
            SystemCall("newfstatat", SYS_newfstatat, because: "file ownership"),
            SystemCall("fstat", SYS_fstat, because: "the size of a file"),
            SystemCall("statx", SYS_statx, because: "file ownership"),
            SystemCall("statfs", SYS_statfs, because: "free disk space"),
            SystemCall("fstatfs", SYS_fstatfs, because: "free disk space"),
            SystemCall("lseek", SYS_lseek, because: "the end of a records file"),
            SystemCall("pread64", SYS_pread64, because: "records; libraries that are loaded late"),
            SystemCall("pwrite64", SYS_pwrite64, because: "records"),
            SystemCall("fsync", SYS_fsync, because: "durable writes"),
            SystemCall("fdatasync", SYS_fdatasync, because: "durable writes"),
            SystemCall("ftruncate", SYS_ftruncate, because: "truncating a torn write in a records file"),
            SystemCall("fallocate", SYS_fallocate, because: "preallocating disk space"),
            SystemCall("flock", SYS_flock, because: "one writer at a time"),
            SystemCall("renameat", SYS_renameat, because: "atomic file replacement; rotation"),
            SystemCall("renameat2", SYS_renameat2, because: "atomic file replacement; rotation"),
            SystemCall("unlinkat", SYS_unlinkat, because: "sockets' names, old records"),
            SystemCall("mkdirat", SYS_mkdirat, because: "directories for records"),
            SystemCall("getdents64", SYS_getdents64, because: "listing its own directories"),
            SystemCall("faccessat", SYS_faccessat, because: "whether a file exists"),
            SystemCall("faccessat2", SYS_faccessat2, because: "whether a file exists"),
            SystemCall("readlinkat", SYS_readlinkat, because: "its own executable; the resolver's files"),
            SystemCall("fchmod", SYS_fchmod, because: "owner-only sockets"),
            SystemCall("fchmodat", SYS_fchmodat, because: "owner-only sockets"),
            SystemCall("umask", SYS_umask, because: "owner-only sockets"),
            SystemCall("dup", SYS_dup, because: "a log for the user-space stack"),
            SystemCall("dup3", SYS_dup3, because: "log rotation"),
        ] + oldFiles

    // Legacy system calls, which libc still uses on the architectures that provide them.
    #if arch(x86_64)
        private static let oldFiles: [SystemCall] = [
            SystemCall("open", SYS_open, because: "the resolver's modules"),
            SystemCall("stat", SYS_stat, because: "file ownership"),
            SystemCall("lstat", SYS_lstat, because: "file ownership"),
            SystemCall("access", SYS_access, because: "whether a file exists"),
            SystemCall("rename", SYS_rename, because: "atomic file replacement; rotation"),
            SystemCall("unlink", SYS_unlink, because: "sockets' names, old records"),
            SystemCall("mkdir", SYS_mkdir, because: "directories for records"),
            SystemCall("rmdir", SYS_rmdir, because: "the directory of an exited instance"),
            SystemCall("readlink", SYS_readlink, because: "its own executable; the resolver's files"),
            SystemCall("chmod", SYS_chmod, because: "owner-only sockets"),
            SystemCall("dup2", SYS_dup2, because: "log rotation"),
        ]
    #else
        private static let oldFiles: [SystemCall] = []
    #endif
}
