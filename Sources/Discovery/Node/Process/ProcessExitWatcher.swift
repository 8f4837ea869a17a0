// Waits for process exits and signals on the main thread of the node or the issuer.

import CLinuxShims
import Glibc
import Synchronization
import SystemIO

/// An epoll instance that watches pidfds and one signalfd. `watch` and `unwatch` may be called from any thread, because the kernel
/// maintains the set. Only the thread that calls `run` reads events.
final class ProcessExitWatcher: Sendable {
    enum Event {
        case signal(Int32)
        /// The process with this token has exited, and is no longer watched.
        case ended(Token)
    }

    struct Token: Hashable, Sendable {
        fileprivate let descriptor: Int32
        fileprivate let number: UInt32

        fileprivate var packed: UInt64 { UInt64(number) << 32 | UInt64(UInt32(bitPattern: descriptor)) }
        fileprivate init(descriptor: Int32, number: UInt32) {
            self.descriptor = descriptor
            self.number = number
        }
        fileprivate init(packed: UInt64) {
            descriptor = Int32(bitPattern: UInt32(truncatingIfNeeded: packed))
            number = UInt32(truncatingIfNeeded: packed >> 32)
        }
    }

    private struct State {
        var watched: Set<Token> = []
        var counter: UInt32 = 0
    }

    private let epoll: Int32
    private let signals: Int32
    private let state = Mutex(State())

    /// Blocks the given signals and creates the watch. Must be called before any thread is started, so that the whole process
    /// blocks them.
    init(signals wanted: [Int32] = [SIGTERM, SIGINT]) throws(FileError) {
        var set = sigset_t()
        sigemptyset(&set)
        for signal in wanted { sigaddset(&set, signal) }
        pthread_sigmask(SIG_BLOCK, &set, nil)
        signals = mesh_signal_descriptor(&set)
        guard signals >= 0 else { throw FileError("signalfd", call: "signalfd") }
        epoll = mesh_epoll_create()
        guard epoll >= 0 else { throw FileError("epoll", call: "epoll_create1") }
        guard mesh_epoll_add(epoll, signals, signalsToken) == 0 else {
            throw FileError("epoll", call: "epoll_ctl")
        }
    }

    /// Starts watching a process, and takes ownership of `pidfd`. On failure, closes it, sets `errno` and returns nil.
    func watch(pidfd: Int32) -> Token? {
        let token = state.withLock { state in
            // Wrap the counter before `UInt32.max`, so that no token can equal the one reserved for signals.
            state.counter = state.counter == UInt32.max - 1 ? 1 : state.counter + 1
            let token = Token(descriptor: pidfd, number: state.counter)
            state.watched.insert(token)
            return token
        }
        guard mesh_epoll_add(epoll, pidfd, token.packed) == 0 else {
            let code = errno
            close(pidfd)
            state.withLock { _ = $0.watched.remove(token) }
            errno = code
            return nil
        }
        return token
    }

    func unwatch(_ token: Token) {
        state.withLock { state in
            guard state.watched.remove(token) != nil else { return }
            _ = mesh_epoll_remove(epoll, token.descriptor)
            close(token.descriptor)
        }
    }

    /// Returns whether the process has exited, even if its event hasn't been reported yet. Also true if `token` is no longer watched.
    func hasExited(_ token: Token) -> Bool {
        // Poll while holding the lock, because the descriptor could otherwise be closed and reused.
        state.withLock { state in
            guard state.watched.contains(token) else { return true }
            return Poll.hasInput(token.descriptor)
        }
    }

    /// Reports events, on this thread, indefinitely.
    func run(_ report: (Event) -> Void) -> Never {
        var tokens = [UInt64](repeating: 0, count: 64)
        while true {
            let count = mesh_epoll_wait(epoll, &tokens, Int32(tokens.count), -1)
            for packed in tokens.prefix(Int(max(0, count))) {
                if packed == signalsToken {
                    var signal = mesh_signal()
                    while mesh_read_signal(signals, &signal) == 0 { report(.signal(signal.number)) }
                } else {
                    let token = Token(packed: packed)
                    let isWatched = state.withLock { $0.watched.contains(token) }
                    guard isWatched else { continue }
                    unwatch(token)
                    report(.ended(token))
                }
            }
        }
    }
}

private let signalsToken = UInt64.max
