import Glibc
import Testing

@testable import Launcher

@Suite struct PacketTests {
    @Test("init's last report arrives although init has exited with an order unread")
    func lastReport() throws {
        let (launcher, initial) = try UnixSocketPacket.makeSocketPair()
        defer { close(launcher) }
        UnixSocketPacket.send(LauncherToInitCommand.serve.encoded(), to: launcher)
        UnixSocketPacket.send(InitToLauncherMessage.ended(waitStatus: 3 << 8).encoded(), to: initial)
        close(initial)
        guard case .packet(let packet) = UnixSocketPacket.receive(from: launcher) else {
            Issue.record("the report is lost")
            return
        }
        #expect(InitToLauncherMessage(packet.bytes) == .ended(waitStatus: 3 << 8))
    }
}
