// Waits for descriptors to become ready, using poll(2). Event loops with many sockets use epoll instead.

import Glibc
import Primitives

package enum Poll {
    /// A descriptor and the events to wait for. An error or a hang-up always ends the wait.
    package struct Source {
        // This must be the only stored property, so that an array of sources can be passed to poll(2) directly.
        fileprivate var entry: pollfd

        /// Creates a source.
        ///
        /// - Parameters:
        ///   - descriptor: the descriptor to watch; a negative one is never ready.
        ///   - events: a mask of poll(2) events, such as POLLIN.
        package init(_ descriptor: Int32, events: Int32) {
            entry = pollfd(fd: descriptor, events: Int16(events), revents: 0)
        }

        package static func input(_ descriptor: Int32) -> Source { Source(descriptor, events: POLLIN) }
        package static func output(_ descriptor: Int32) -> Source { Source(descriptor, events: POLLOUT) }

        package var descriptor: Int32 {
            get { entry.fd }
            set { entry.fd = newValue }
        }

        /// Whether the last wait found an event.
        package var isReady: Bool { entry.revents != 0 }
    }

    package enum Outcome {
        case ready
        case timedOut
        /// A signal interrupted the wait. `Poll` doesn't retry, so that the signal can be handled.
        case interrupted
        /// The wait failed, and errno holds the reason.
        case failed

        fileprivate init(_ count: Int32) {
            self = count > 0 ? .ready : count == 0 ? .timedOut : errno == EINTR ? .interrupted : .failed
        }
    }

    /// Waits until one of the sources is ready. A negative `milliseconds` means no timeout.
    @discardableResult
    package static func wait(for sources: inout [Source], milliseconds: Int = -1) -> Outcome {
        sources.withUnsafeMutableBufferPointer { sources in
            sources.withMemoryRebound(to: pollfd.self) {
                Outcome(poll($0.baseAddress, nfds_t($0.count), Int32(clamping: milliseconds)))
            }
        }
    }

    /// Waits until one source is ready. Allocates no memory, so a child may call it right after a fork.
    @discardableResult
    package static func wait(for source: Source, milliseconds: Int = -1) -> Outcome {
        var entry = source.entry
        return Outcome(poll(&entry, 1, Int32(clamping: milliseconds)))
    }

    /// Returns the source's pending events without waiting, or 0 if there are none.
    package static func pendingEvents(of source: Source) -> Int32 {
        var entry = source.entry
        return poll(&entry, 1, 0) == 1 ? Int32(entry.revents) : 0
    }

    /// Returns whether a read would return without blocking.
    package static func hasInput(_ descriptor: Int32) -> Bool { pendingEvents(of: .input(descriptor)) != 0 }
}

extension Poll {
    /// A deadline shared by several waits. Its clock stops while the machine is suspended, because a local peer is suspended too.
    struct Deadline {
        private let end: Int

        init(milliseconds: Int) { end = MonotonicTime.millisecondsExcludingSuspend() + milliseconds }

        var millisecondsLeft: Int { max(0, end - MonotonicTime.millisecondsExcludingSuspend()) }

    }
}
