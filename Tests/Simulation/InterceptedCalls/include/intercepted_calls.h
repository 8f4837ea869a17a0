// Replaces functions of libc and libsodium in the executable that links this file. A thread that runs a simulated process sends its
// calls to a handler, and every other thread reaches the real function.

#ifndef INTERCEPTED_CALLS_H
#define INTERCEPTED_CALLS_H

#include <sys/syscall.h>

/// Functions that return -1 and set errno on failure.
#define INTERCEPTED_NUMBER_CALLS(X) \
    X(open) X(openat) X(close) X(dup) X(read) X(write) X(pread) X(pwrite) X(lseek) X(ftruncate) X(fallocate) \
    X(stat) X(lstat) X(fstat) X(fstatat) X(access) X(statvfs) X(readlink) X(closedir) X(dirfd) \
    X(mkdir) X(rmdir) X(unlink) X(unlinkat) X(rename) X(link) X(symlink) X(chmod) X(lchown) X(utimes) X(utimensat) \
    X(mkdirat) X(renameat) X(linkat) X(fchmod) X(fchownat) X(futimens) \
    X(fgetxattr) X(flistxattr) X(lsetxattr) X(fsync) X(fdatasync) X(syncfs) X(flock) X(fcntl) X(ioctl) \
    X(memfd_create) \
    X(socket) X(socketpair) X(connect) X(bind) X(shutdown) X(send) X(recv) X(sendmsg) X(recvmsg) \
    X(setsockopt) X(getsockopt) X(poll) X(listen) X(accept4) \
    X(epoll_create1) X(epoll_ctl) X(signalfd) X(sigqueue) X(inotify_init1) X(mkfifo) X(dup2) X(fork) X(setpgid) \
    X(gethostname) X(sysconf) \
    X(posix_spawn_file_actions_adddup2) X(posix_spawnp) X(waitpid) X(kill) X(signal) X(setsid) X(setenv) \
    X(getpid) X(getppid) X(geteuid) X(clock_gettime) X(time) X(sleep) X(usleep) X(getentropy) X(syscall) \
    X(crypto_sign_verify_detached) X(crypto_sign_detached) X(crypto_sign_seed_keypair) X(crypto_scalarmult) \
    X(crypto_scalarmult_base)

/// Functions that return NULL and set errno on failure.
#define INTERCEPTED_POINTER_CALLS(X) X(opendir) X(fdopendir) X(readdir) X(realpath)

#define INTERCEPTED_CASE(name) intercepted_##name __attribute__((swift_name(#name))),

typedef enum __attribute__((enum_extensibility(closed))) {
    INTERCEPTED_NUMBER_CALLS(INTERCEPTED_CASE) INTERCEPTED_POINTER_CALLS(INTERCEPTED_CASE)
} InterceptedCall;

/// Returns the result, or a negated errno. All arguments of these functions are integers or pointers.
typedef long (*InterceptedHandler)(void *_Nonnull process, InterceptedCall call, const long *_Nonnull arguments);

void intercepted_set_handler(InterceptedHandler _Nonnull handler);

/// Sets the process whose calls this thread makes, or none. Returns the previous one.
void *_Nullable intercepted_enter(void *_Nullable process);

/// The Swift runtime draws its random numbers by this system call.
static const long intercepted_getrandom_number = SYS_getrandom;

/// `CLinuxShims` defines its own epoll_wait(3), which makes this system call.
#ifdef SYS_epoll_wait
static const long intercepted_epoll_wait_number = SYS_epoll_wait;
#else
static const long intercepted_epoll_wait_number = SYS_epoll_pwait;
#endif

/// Access to a `struct epoll_event`, which Swift can't import because it is packed.
unsigned long intercepted_event_token(const void *_Nonnull event);
void intercepted_set_event(void *_Nonnull events, long index, unsigned long token);

/// Calls the real function.
long intercepted_forward(InterceptedCall call, const long *_Nonnull arguments);

/// Keeps this process on its current processor, since only one of its threads runs at a time.
void intercepted_stay_on_processor(void);

#endif
