import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import SidecarProtocol
import Testing
import Workloads

@testable import Node

@Suite("Calls that wait for their callee at a relay")
struct RelayServerTests {
    private let domain = TrustDomainID([UInt8](repeating: 1, count: 32))!
    private let topic = TopicID([UInt8](repeating: 2, count: 16))!
    private let key = [UInt8](repeating: 3, count: 32)

    private func flight() throws -> InitialHandshakePacket {
        let preamble = HandshakePreamble(
            pattern: .xk, offered: 1...1, chosen: 1, domain: domain, topic: topic)
        return try InitialHandshakePacket(
            parsing: InitialHandshakePacket.encode(
                preamble, message: [UInt8](repeating: 4, count: 48), key: key))
    }

    @Test(
        "a relay announces calls up to its capacity, resets the next one, and passes none when it is off"
    )
    func limit() throws {
        let loop = MultiThreadedEventLoopGroup.singleton.next()
        let told = try loop.submit {
            var told: [Bool] = []
            let desk = RelayServer(
                logger: Logger(label: "test"), capacity: 2, on: loop, changed: {},
                tell: { message, _ in
                    if case .waits = message { told[told.count - 1] = true }
                })
            let callee = RelayedCalleeIdentifiers(
                topic: topic, tagKey: key, instance: InstanceID([UInt8](repeating: 5, count: 16))!)
            desk.registerNeighbourSidecars(
                [callee], replacingAll: true, of: TopicTable.NeighbourConnectionID(number: 1))
            for number in 0..<4 {
                var ends: [Int32] = [-1, -1]
                socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue), 0, &ends)
                if number == 3 { desk.setRelayingMode(.off) }
                told.append(false)
                desk.relay(ends[0], try flight())
                // A refused connection is seen as closed at once.
                var byte: UInt8 = 0
                let isOpen = recv(ends[1], &byte, 1, Int32(MSG_DONTWAIT)) < 0
                #expect(isOpen == told[number])
                close(ends[1])
            }
            return told
        }.wait()
        #expect(told == [true, true, false, false])
    }
}
