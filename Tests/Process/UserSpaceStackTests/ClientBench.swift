import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import Sidecar
import SidecarLogic
import Transport
import Workloads

/// A client on an event loop of its own, on a world's TAP, and what its delegate heard.
final class ClientBench {
    enum Event: Sendable {
        case asked(UserSpaceStackConnectionID, to: Endpoint)
        case opened(CInt, UserSpaceStackConnectionID)
        case received([UInt8], from: Endpoint, to: Endpoint)
        case egress(EgressFlowReport)
        case ended(String)
    }

    let world: World
    private let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    private let heard: NIOLoopBound<Heard>
    private let client: NIOLoopBound<UserSpaceStackClient>
    private let starter: StackSpawner

    init(executable: String = World.probe, stallMicroseconds: UInt32 = 0) throws {
        let world = try World(datapath: nil)
        self.world = world
        let loop = group.next()
        let tap = world.descriptor
        let starter = StackSpawner(executable: executable, tap: tap, stallMicroseconds: stallMicroseconds)
        self.starter = starter
        (heard, client) = try loop.submit {
            let heard = Heard()
            let client = UserSpaceStackClient(
                UserSpaceStackClient.Settings(
                    tap: tap, own: UserSpaceStackTests.own, datapath: .slirp, starter: starter),
                events: try SocketEventDispatcher(eventLoop: loop), delegate: heard)
            client.start()
            return (NIOLoopBound(heard, eventLoop: loop), NIOLoopBound(client, eventLoop: loop))
        }.wait()
    }

    func stop() {
        perform { $0.stop() }
        try? group.syncShutdownGracefully()
    }

    func perform(_ action: @escaping @Sendable (UserSpaceStackClient) -> Void) {
        let client = client
        try? group.next().submit { action(client.value) }.wait()
    }

    var isRunning: Bool {
        let client = client
        return (try? group.next().submit { client.value.isRunning }.wait()) ?? false
    }

    /// Kills the process, as a crash would.
    func killProcess() {
        starter.kill()
    }

    /// The next event for which `select` has a value; those before it are gone.
    func next<T>(_ select: (Event) -> T?) -> T? {
        let heard = heard
        for _ in 0..<1000 {
            while let event = (try? group.next().submit { heard.value.take() }.wait()) ?? nil {
                if let value = select(event) { return value }
            }
            usleep(10_000)
        }
        return nil
    }

    private final class Heard: StackClientDelegate {
        private var events: [Event] = []

        func take() -> Event? { events.isEmpty ? nil : events.removeFirst() }

        func stack(
            _ stack: UserSpaceStackClient, asks id: UserSpaceStackConnectionID, from: Endpoint, to: Endpoint
        ) {
            events.append(.asked(id, to: to))
        }
        func stack(
            _ stack: UserSpaceStackClient, opened flow: CInt, for id: UserSpaceStackConnectionID,
            from: Endpoint, to: Endpoint
        ) { events.append(.opened(flow, id)) }
        func stack(_ stack: UserSpaceStackClient, received datagram: [UInt8], from: Endpoint, to: Endpoint) {
            events.append(.received(datagram, from: from, to: to))
        }
        func stack(_ stack: UserSpaceStackClient, reports egress: EgressFlowReport) {
            events.append(.egress(egress))
        }
        func stack(_ stack: UserSpaceStackClient, ended id: UserSpaceStackConnectionID, isClean: Bool) {}
        func stack(_ stack: UserSpaceStackClient, counts counters: UserSpaceStackFrameCounters) {}
        func stack(_ stack: UserSpaceStackClient, ended reason: String) { events.append(.ended(reason)) }
    }
}
