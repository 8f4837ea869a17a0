import Identity
import Primitives
import SidecarProtocol
import Testing

@Suite("Slots for unauthenticated connections")
struct HandshakeSlotsTests {
    private typealias Slots = PendingHandshakeLimiter<Int>
    private let now = MonotonicTime(nanoseconds: 1 << 40)

    private func source(_ number: UInt32) -> ConnectionSource {
        ConnectionSource(IPAddress(v4: 0x0A00_0000 + number))
    }

    private func slots(_ change: (inout PendingHandshakeLimits) -> Void = { _ in }) -> Slots {
        var capacity = PendingHandshakeLimits()
        change(&capacity)
        return Slots(capacity: capacity)
    }

    @Test("a source that exceeds its share of silent slots loses its own oldest connection")
    func share() {
        var slots = slots()
        _ = slots.registerConnection(1000, from: source(2), at: now)
        let share = Limits.silentConnectionsOfOneSourceMaximum
        for number in 0..<share {
            #expect(slots.registerConnection(number, from: source(1), at: now) == .enters(closing: []))
        }
        #expect(slots.registerConnection(share, from: source(1), at: now) == .enters(closing: [0]))
        #expect(slots.registerConnection(share + 1, from: source(1), at: now) == .enters(closing: [1]))
        #expect(slots.silentCount == share + 1)
    }

    @Test("when all slots are taken, the source with the most of them loses its oldest")
    func full() {
        var slots = slots { $0.silent = 4 }
        for (number, from) in [1, 2, 2, 3].enumerated() {
            #expect(
                slots.registerConnection(number, from: source(UInt32(from)), at: now) == .enters(closing: []))
        }
        #expect(slots.registerConnection(4, from: source(4), at: now) == .enters(closing: [1]))
        // Each has one now: the oldest goes.
        #expect(slots.registerConnection(5, from: source(5), at: now) == .enters(closing: [0]))
        #expect(slots.silentCount == 4)
    }

    @Test("a flood from many sources, of which none says anything, leaves begun handshakes alone")
    func flood() {
        var slots = slots()
        _ = slots.registerConnection(-1, from: source(0), at: now)
        #expect(slots.promoteToHandshaking(-1) == nil)
        for number in 0..<10_000 {
            let verdict = slots.registerConnection(number, from: source(1 + UInt32(number % 500)), at: now)
            guard case .enters(let closing) = verdict else { continue }
            #expect(!closing.contains(-1))
            #expect(slots.silentCount <= Limits.silentConnectionsMaximum)
        }
        #expect(slots.handshakingCount == 1)
        slots.remove(-1)
        #expect(slots.handshakingCount == 0)
    }

    @Test("one more handshake than there are slots for costs the oldest")
    func handshaking() {
        var slots = slots { $0.handshaking = 2 }
        for number in 0..<3 { _ = slots.registerConnection(number, from: source(1), at: now) }
        #expect(slots.promoteToHandshaking(0) == nil && slots.promoteToHandshaking(1) == nil)
        #expect(slots.promoteToHandshaking(2) == 0)
        #expect(slots.promoteToHandshaking(2) == nil, "it has greeted already")
        #expect(slots.promoteToHandshaking(77) == nil, "nobody knows it")
        #expect(slots.silentCount == 0 && slots.handshakingCount == 2)
    }

    @Test("a verified connection takes a handshake slot directly, and evicts the oldest if none is free")
    func admitted() {
        var slots = slots { $0.handshaking = 2 }
        #expect(slots.addHandshakingConnection(0) == nil && slots.addHandshakingConnection(1) == nil)
        #expect(slots.addHandshakingConnection(2) == 0)
        slots.remove(1)
        #expect(slots.addHandshakingConnection(3) == nil)
        #expect(slots.silentCount == 0 && slots.handshakingCount == 2)
    }

    @Test("a connection that stays silent for the handshake timeout loses its slot")
    func expiry() {
        var slots = slots()
        let later = now + .seconds(1)
        #expect(slots.addConnectionAwaitingFirstMessage(0, from: source(1), at: now).isEmpty)
        #expect(slots.addConnectionAwaitingFirstMessage(1, from: source(1), at: later).isEmpty)
        let end = now + Limits.handshakeTimeout
        #expect(slots.removeTimedOutConnections(at: MonotonicTime(nanoseconds: end.nanoseconds - 1)).isEmpty)
        #expect(slots.removeTimedOutConnections(at: end) == [0])
        #expect(slots.removeTimedOutConnections(at: end).isEmpty && slots.silentCount == 1)
        #expect(slots.removeAllAwaitingFirstMessage() == [1] && slots.silentCount == 0)
        #expect(slots.addConnectionAwaitingFirstMessage(2, from: source(1), at: end).isEmpty)
    }

    @Test("a source that comes too often is refused for a while, and others aren't")
    func rate() {
        var slots = slots()
        func comes(_ number: Int, _ from: UInt32, _ time: MonotonicTime) -> Bool {
            let enters = slots.registerConnection(number, from: source(from), at: time) != .tooOften
            slots.remove(number)
            return enters
        }
        for number in 0..<Limits.handshakesBurst { #expect(comes(number, 1, now)) }
        #expect(!comes(0, 1, now))
        #expect(comes(0, 2, now))
        let second = now + .seconds(1)
        for number in 0..<Int(Limits.handshakesPerSecond) { #expect(comes(number, 1, second)) }
        #expect(!comes(0, 1, second))
        let later = now + .seconds(3_600)
        for number in 0..<Limits.handshakesBurst { #expect(comes(number, 1, later)) }
        #expect(!comes(0, 1, later))
    }

    @Test("this host's own sidecars may have all slots, and one more costs the oldest")
    func loopbackShare() {
        var slots = slots()
        let source = ConnectionSource(IPAddress(v4: 0x7F00_0001))
        let most = Limits.silentConnectionsMaximum
        for number in 0..<most {
            #expect(slots.registerConnection(number, from: source, at: now) == .enters(closing: []))
        }
        #expect(slots.registerConnection(most, from: source, at: now) == .enters(closing: [0]))
        #expect(slots.registerConnection(most + 1, from: self.source(1), at: now) == .enters(closing: [1]))
        #expect(slots.silentCount == most)
    }

    @Test("this host's own sidecars share an address, and have no rate")
    func loopback() {
        for address in [
            IPAddress(v4: 0x7F00_0001), IPAddress([UInt8](repeating: 0, count: 15) + [1])!,
            IPAddress([UInt8](repeating: 0, count: 10) + [0xFF, 0xFF, 127, 0, 0, 2])!,
        ] {
            var slots = slots()
            for number in 0...Limits.handshakesBurst {
                #expect(
                    slots.registerConnection(number, from: ConnectionSource(address), at: now) != .tooOften)
                slots.remove(number)
            }
        }
    }

    @Test("rates are tracked for a limited number of sources, and idle sources are forgotten")
    func sources() {
        var slots = slots { $0.sources = 2 }
        func comes(_ from: UInt32, _ time: MonotonicTime) -> Bool {
            slots.registerConnection(0, from: source(from), at: time) != .tooOften
        }
        for _ in 0..<Limits.handshakesBurst { #expect(comes(1, now) && comes(2, now)) }
        #expect(!comes(1, now) && !comes(2, now))
        // A third can't be counted, and is served.
        for _ in 0...Limits.handshakesBurst { #expect(comes(3, now)) }
        let later = now + .seconds(3_600)
        for _ in 0..<Limits.handshakesBurst { #expect(comes(3, later)) }
        #expect(!comes(3, later), "there is room to count it now")
    }

    @Test("of IPv6 a network of 64 bits is one source, and an IPv4 address is one in either form")
    func families() {
        func v6(_ network: UInt8, _ host: UInt8) -> ConnectionSource {
            var bytes = [UInt8](repeating: 0, count: 16)
            (bytes[0], bytes[7], bytes[15]) = (0x20, network, host)
            return ConnectionSource(IPAddress(bytes)!)
        }
        #expect(v6(1, 1) == v6(1, 2))
        #expect(v6(1, 1) != v6(2, 1))
        let mapped = [UInt8](repeating: 0, count: 10) + [0xFF, 0xFF, 10, 0, 0, 1]
        #expect(ConnectionSource(IPAddress(mapped)!) == source(1))
    }
}
