import CLinuxShims
import CSlirp
import Glibc

/// Mirrors libslirp's poll list in an epoll instance.
///
/// libslirp lists all of its sockets before each wait. poll(2) would make the kernel scan every one; with epoll, only changes are
/// submitted and only ready sockets are returned.
///
/// A socket that libslirp omits stays registered for errors, so that a reset is detected while libslirp's buffer is full.
final class SlirpEpollAdapter {
    let epoll: Int32
    private var entries: [DescriptorState] = []
    /// The descriptors that libslirp has listed and that are registered with epoll, and some that have just been removed.
    private var listed: [Int32] = []
    private var ready: [Int32] = []
    private var round: UInt32 = 0

    private struct DescriptorState {
        /// The SLIRP_POLL_* events that libslirp requested in `round`.
        var wanted: Int32 = 0
        /// The events registered with epoll.
        var asked: UInt32 = 0
        var round: UInt32 = 0
        var events: Int32 = 0
        var isListed = false
        /// Whether the socket has failed, in which case only its remaining readable data is reported to libslirp.
        var isHidden = false
    }

    init(epoll: Int32) { self.epoll = epoll }

    func beginPollRound() { round &+= 1 }

    /// Registers the `events` that libslirp wants for `descriptor`. Returns the descriptor itself, as the index under which
    /// libslirp later asks for the ready events.
    func registerInterest(descriptor: Int32, slirpEvents events: Int32) -> Int32 {
        let index = Int(descriptor)
        if index >= entries.count {
            entries += Array(repeating: DescriptorState(), count: index + 1 - entries.count)
        }
        entries[index].wanted = events
        entries[index].round = round
        let bits = SlirpEpollAdapter.epollEvents(fromSlirpEvents: events)
        guard entries[index].asked != bits, !entries[index].isHidden else { return descriptor }
        let isKnown = entries[index].asked != 0
        if mesh_epoll_want(epoll, descriptor, bits, isKnown ? 1 : 0) == 0 {
            entries[index].asked = bits
            if !entries[index].isListed { listed.append(descriptor) }
            entries[index].isListed = true
        }
        return descriptor
    }

    /// Switches the sockets that libslirp didn't list in this round to waiting for errors only.
    func endPollRound() {
        listed.removeAll { descriptor in
            let index = Int(descriptor)
            guard entries[index].asked == 0 || entries[index].round != round else { return false }
            if entries[index].asked != 0,
                mesh_epoll_want(epoll, descriptor, SlirpEpollAdapter.errorsOnce, 1) == 0
            {
                entries[index].asked = SlirpEpollAdapter.errorsOnce
            }
            entries[index].isListed = false
            return true
        }
    }

    /// Hides a socket's failure from libslirp, so that libslirp neither writes to the socket nor reads the socket's EOF or error.
    ///
    /// - Returns: whether libslirp will read from the socket when it next handles ready sockets.
    func hideSocketErrorFromSlirp(descriptor: Int32, hasUnreadInput hasInput: Bool) -> Bool {
        let index = Int(descriptor)
        guard index < entries.count else { return false }
        if entries[index].asked != 0 { _ = mesh_epoll_want(epoll, descriptor, 0, 1) }
        entries[index].asked = 0
        entries[index].isHidden = true
        let reads: Bool =
            hasInput && entries[index].round == round
            && entries[index].wanted & SlirpEpollAdapter.read.asked != 0
        entries[index].events = reads ? SlirpEpollAdapter.read.asked : 0
        if reads { ready.append(descriptor) }
        return reads
    }

    /// Returns whether libslirp has reported in this round that it has data to write to the socket.
    func hasPendingWrite(_ descriptor: Int32) -> Bool {
        let index = Int(descriptor)
        guard index >= 0, index < entries.count, entries[index].round == round else { return false }
        return entries[index].wanted & SlirpEpollAdapter.write.asked != 0
    }

    /// Resets the entry of a descriptor that is about to be closed. Closing it removes it from epoll.
    func resetStateBeforeClosing(_ descriptor: Int32) {
        let index = Int(descriptor)
        guard index >= 0, index < entries.count else { return }
        entries[index].asked = 0
        entries[index].events = 0
        entries[index].isHidden = false
    }

    func recordReadyEvents(descriptor: Int32, epollEvents bits: UInt32) {
        let index = Int(descriptor)
        guard index < entries.count, entries[index].asked != 0 else { return }
        entries[index].events = SlirpEpollAdapter.slirpEvents(
            fromEpollEvents: bits, wanted: entries[index].wanted)
        ready.append(descriptor)
    }

    func readyEvents(of descriptor: Int32) -> Int32 {
        let index = Int(descriptor)
        return index >= 0 && index < entries.count ? entries[index].events : 0
    }

    func clearReadyEvents() {
        for descriptor in ready { entries[Int(descriptor)].events = 0 }
        ready.removeAll(keepingCapacity: true)
    }

    /// Each libslirp poll flag (`asked`), paired with the equivalent epoll flag (`kernel`).
    private static let read = (asked: Int32(SLIRP_POLL_IN), kernel: UInt32(MESH_READY_IN))
    private static let write = (asked: Int32(SLIRP_POLL_OUT), kernel: UInt32(MESH_READY_OUT))
    private static let fault = (asked: Int32(SLIRP_POLL_ERR), kernel: UInt32(MESH_READY_ERR))
    private static let hangUp = (asked: Int32(SLIRP_POLL_HUP), kernel: UInt32(MESH_READY_HUP))
    /// The event mask for errors only. It uses EPOLLONESHOT, because epoll would otherwise report a hang-up in every round.
    private static let errorsOnce: UInt32 = fault.kernel | 1 << 30

    /// Converts libslirp's poll flags to epoll's. Urgent data is omitted and read inline, because libslirp would mark the wrong byte.
    private static func epollEvents(fromSlirpEvents events: Int32) -> UInt32 {
        // epoll reports errors even if they aren't requested. The error bit is set because a zero mask means "not registered".
        var bits = fault.kernel
        if events & read.asked != 0 { bits |= read.kernel }
        if events & write.asked != 0 { bits |= write.kernel }
        return bits
    }

    /// Converts epoll's events to libslirp's. Readability, errors and hang-ups are reported only if libslirp asked to read,
    /// because libslirp aborts if told to read while its buffer is full. Otherwise, libslirp detects an error when it writes.
    private static func slirpEvents(fromEpollEvents bits: UInt32, wanted: Int32) -> Int32 {
        guard wanted & read.asked != 0 else {
            let isReady = bits & (write.kernel | fault.kernel | hangUp.kernel) != 0
            return isReady ? wanted & write.asked : 0
        }
        var events: Int32 = 0
        if bits & read.kernel != 0 { events |= read.asked }
        if bits & write.kernel != 0 { events |= write.asked }
        if bits & fault.kernel != 0 { events |= fault.asked }
        if bits & hangUp.kernel != 0 { events |= hangUp.asked }
        return events & (wanted | fault.asked | hangUp.asked)
    }
}
