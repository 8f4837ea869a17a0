import Glibc
import Primitives
import ReplicatedState
import SidecarProtocol
import Testing
import Workloads

@testable import Sidecar

@Suite("The channel between sidecar and state")
struct StateChannelMutationTests {
    private static func pair() -> (ChildProcessChannel, ChildProcessChannel) {
        var ends: [Int32] = [-1, -1]
        precondition(socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0, &ends) == 0)
        return (ChildProcessChannel(descriptor: ends[0]), ChildProcessChannel(descriptor: ends[1]))
    }

    /// Moves everything that `from` has to send.
    private func frames(from: ChildProcessChannel, to: ChildProcessChannel) throws -> [ChildProcessChannel
        .Frame]
    {
        var frames: [ChildProcessChannel.Frame] = []
        while true {
            let isDone = from.flush()
            guard to.readAvailable() != .nothing || !isDone else { return frames }
            while let frame = try to.nextFrame() { frames.append(frame) }
        }
    }

    private static let replica = InstanceID([UInt8](1...16))!
    private static let reports: [StateProcessReport] = [
        .began(version: 1, process: 77, confinementFailures: 0), .send([1, 2], to: replica),
        .published(channel: [3], text: []), .opened, .leads(true), .leads(false), .told("text"),
        .troubled(nil),
        .troubled(RaftGroupProblem(kind: .pair, text: "text", fix: "fix")), .failed("why"),
        .log(.notice, "line"),
        .role(nil), .role("leader"), .startScripts, .endScripts, .working,
    ]

    @Test("every message arrives as it was sent")
    func messages() throws {
        var configuration = WorkloadConfiguration.StateStoreSettings()
        configuration.fsync = .none
        configuration.conditional = .deny
        configuration.memory = .max
        configuration.replicas = 5
        let settings = StateStoreProcessSettings(
            workload: "a/b", path: "/data", replica: [9], group: try #require(StateGroupID([UInt8](0..<16))),
            otherGroup: try #require(StateGroupID([UInt8](16..<32))), configuration: configuration,
            address: "here",
            isStrong: true, founds: 7, isGuest: false, isWitness: true)
        let large = [UInt8](repeating: 7, count: Limits.channelMessageBytesMaximum)
        let requests: [StateProcessRequest] = [
            .begin(settings), .listen, .adopt(from: "there"), .replicaUp(Self.replica),
            .replicaDown(Self.replica),
            .received([5], from: Self.replica), .hear(channel: [1], text: large), .watch(true), .watch(false),
            .role,
            .leave, .close,
        ]
        let (one, other) = Self.pair()
        for request in requests { one.enqueue(request.frame) }
        #expect(try frames(from: one, to: other).map { try StateProcessRequest($0) } == requests)
        for report in Self.reports { other.enqueue(report.frame) }
        #expect(try frames(from: other, to: one).map { try StateProcessReport($0) } == Self.reports)
        #expect(try StateProcessReport(StateProcessReport.told("a\u{1B}[2J\n").frame) == .told("a [2J "))
    }

    @Test("more descriptors than one write carries arrive in order, each before its frame")
    func descriptors() throws {
        let (one, other) = Self.pair()
        let pairs = (0..<40).map { _ in Self.pair() }
        for pair in pairs {
            one.enqueue(StateProcessRequest.listen.frame, descriptor: dup(pair.0.descriptor))
        }
        #expect(one.flush())
        var count = 0
        while other.readAvailable() != .nothing {
            while try other.nextFrame() != nil {
                let socket = try #require(other.takeDescriptor())
                #expect(write(socket, [0], 1) == 1 && pairs[count].1.readAvailable() == .some)
                close(socket)
                count += 1
            }
        }
        #expect(count == 40)
    }

    @Test("a frame of the largest size is taken, and one byte more is refused")
    func limit() throws {
        let (one, other) = Self.pair()
        one.enqueue(.init(1, [[UInt8](repeating: 0, count: Limits.childChannelFrameMaximum - 5)]))
        #expect(try frames(from: one, to: other).count == 1)
        one.enqueue(.init(1, [[UInt8](repeating: 0, count: Limits.childChannelFrameMaximum - 4)]))
        #expect(throws: ChildProcessChannel.MalformedFrameError.self) { try frames(from: one, to: other) }
    }

    @Test("no damage to the state's reports ends the sidecar")
    func mutations() throws {
        func number(_ name: String) -> Int? { getenv(name).flatMap { Int(String(cString: $0)) } }
        var random = SeededRandom(seed: UInt64(number("MESH_FUZZ_SEED") ?? 2026))
        let (one, other) = Self.pair()
        for report in Self.reports { one.enqueue(report.frame) }
        var seed = [UInt8](repeating: 0, count: one.unsentBytes)
        #expect(one.flush() && read(other.descriptor, &seed, seed.count) == seed.count)
        var refused = 0
        for _ in 0..<(number("MESH_FUZZ_ROUNDS") ?? 3000) {
            var bytes = seed
            for _ in 0..<2 {
                bytes[.random(in: bytes.indices, using: &random)] = .random(in: 0...40, using: &random)
            }
            let (one, other) = Self.pair()
            _ = write(one.descriptor, bytes, bytes.count)
            do { for frame in try frames(from: one, to: other) { _ = try StateProcessReport(frame) } } catch {
                refused += 1
            }
        }
        #expect(refused > 0)
    }
}
