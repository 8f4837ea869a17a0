import Identity
import NIOCore
import Primitives
import SidecarProtocol
import Workloads

@testable import Sidecar

/// Plays the sidecar for one connection of an `HTTPWorker`. The caller is stream 1; the program is 3, and upstreams are 2, 4, ….
final class WorkerHarness: HTTPFrameSink {
    private(set) lazy var worker = HTTPWorker(self, at: now)
    var output: [UInt32: [UInt8]] = [:]
    private(set) var ended: Set<UInt32> = []
    private(set) var resets: Set<UInt32> = []
    private(set) var reports: [HTTPProcessToSidecarMessage] = []
    /// The preferred instance of each upstream, or 0.
    private(set) var instances: [UInt32: UInt64] = [:]
    private var replies: [HTTPProcessFrame] = []
    private var now = MonotonicTime(nanoseconds: 1)

    init(instances: [UInt64]) {
        route(instances)
        command(.balance(1, route: 1))
    }

    init(rules: [String]) {
        grant(rules)
        command(
            .inspect(
                HTTPConnectionOrigin(id: .flow(1), grant: 0, source: Endpoint(.loopbackV6, 1)), caller: 1,
                program: 3))
    }

    func send(_ frame: HTTPProcessFrame) {
        switch frame {
        case .data(let id, let bytes):
            output[id, default: []] += bytes
            replies.append(.credit(id, bytes.count))
        case .end(let id): ended.insert(id)
        case .reset(let id, _): resets.insert(id)
        case .credit: break
        case .message(let bytes):
            reports.append(try! HTTPProcessToSidecarMessage(bytes))
            guard case .open(let id, _, let link)? = reports.last else { return }
            instances[id] = link?.number ?? 0
            if let link { replies.append(.message(HTTPProcessCommand.opened(id, link).encoded)) }
        }
    }

    func deliver(_ frame: HTTPProcessFrame) {
        replies.append(frame)
        while !replies.isEmpty {
            try! worker.receive(replies.removeFirst())
            worker.runScheduledConnections(at: now)
        }
    }

    func command(_ command: HTTPProcessCommand) { deliver(.message(command.encoded)) }

    func grant(_ rules: [String]) {
        command(.grant(0, HTTPRequestPermissions(caller: "a/b", rules: try! RequestRule.parseList(rules))))
    }

    func route(_ open: [UInt64], unresponsive: [UInt64] = []) {
        let instances = (open + unresponsive).map {
            RequestRoutingTable.Instance(
                link: LinkID(number: $0), state: open.contains($0) ? .open : .unresponsive)
        }
        command(.route(1, RequestRoutingTable(instances: instances)))
    }

    func write(_ bytes: some Sequence<UInt8>, on id: UInt32) {
        Array(bytes).withUnsafeBytes { deliver(.data(id, $0)) }
    }

    func takeText(of id: UInt32) -> String {
        String(decoding: output.removeValue(forKey: id) ?? [], as: UTF8.self)
    }

    func wait(seconds: UInt64) {
        now = now + .seconds(seconds)
        _ = worker.handleDeadlinesAndReportCounters(at: now)
    }

    /// Resets all streams, and returns whether the worker has forgotten the connection.
    func finish() -> Bool {
        deliver(.reset(1, .workloadReset))
        for id in [3] + instances.keys { deliver(.reset(id, .workloadReset)) }
        defer { worker = HTTPWorker(Discard(), at: now) }
        return worker.isEmpty
    }

    private final class Discard: HTTPFrameSink {
        func send(_ frame: HTTPProcessFrame) {}
    }
}
