// The wait until descriptors are ready, by poll(2). Loops over many sockets use epoll instead.

import Glibc
import Primitives

package enum Poll {
    /// A descriptor and the events to wait for. An error or a hang-up always ends the wait.
    package struct Source {
        // The only stored property, so that an array of sources is the kernel's array.
        fileprivate var entry: pollfd

        /// - Parameters:
        ///   - descriptor: a negative one is never ready.
        ///   - events: bits such as POLLIN.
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
        /// By a signal. The wait isn't repeated, since some callers have to look at that signal.
        case interrupted
        /// With errno.
        case failed

        fileprivate init(_ count: Int32) {
            self = count > 0 ? .ready : count == 0 ? .timedOut : errno == EINTR ? .interrupted : .failed
        }
    }

    /// - Parameter milliseconds: negative for no timeout.
    @discardableResult
    package static func wait(for sources: inout [Source], milliseconds: Int = -1) -> Outcome {
        sources.withUnsafeMutableBufferPointer { sources in
            sources.withMemoryRebound(to: pollfd.self) {
                Outcome(poll($0.baseAddress, nfds_t($0.count), Int32(clamping: milliseconds)))
            }
        }
    }

    /// Allocates nothing, so a child may call it right after a fork.
    @discardableResult
    package static func wait(for source: Source, milliseconds: Int = -1) -> Outcome {
        var entry = source.entry
        return Outcome(poll(&entry, 1, Int32(clamping: milliseconds)))
    }

    /// The events that are there now; 0 for none.
    package static func events(of source: Source) -> Int32 {
        var entry = source.entry
        return poll(&entry, 1, 0) == 1 ? Int32(entry.revents) : 0
    }

    /// Whether a read would return at once.
    package static func hasInput(_ descriptor: Int32) -> Bool { events(of: .input(descriptor)) != 0 }
}

extension Poll {
    /// The end of several waits. Its clock stands still while the machine sleeps, as the peer does.
    struct Deadline {
        private let end: Int

        init(milliseconds: Int) { end = MonotonicTime.awakeMilliseconds() + milliseconds }

        var millisecondsLeft: Int { max(0, end - MonotonicTime.awakeMilliseconds()) }

    }
}
