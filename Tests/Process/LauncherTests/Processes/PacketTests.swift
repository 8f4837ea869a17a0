import Glibc
import Testing

@testable import Launcher

@Suite struct PacketTests {
    @Test("init's last report arrives although init has exited with an order unread")
    func lastReport() throws {
        let (launcher, initial) = try Packet.makeSocketPair()
        defer { close(launcher) }
        Packet.send(InitCommand.serve.encoded(), to: launcher)
        Packet.send(InitMessage.ended(waitStatus: 3 << 8).encoded(), to: initial)
        close(initial)
        guard case .packet(let packet) = Packet.receive(from: launcher) else {
            Issue.record("the report is lost")
            return
        }
        #expect(InitMessage(packet.bytes) == .ended(waitStatus: 3 << 8))
    }
}
