import Identity
import Primitives
import SidecarProtocol
import Testing
import Workloads

@Suite("Records of a workload's refusals")
struct RefusalTests {
    private func record(
        _ name: String, rule: String = "no rule in calls", at second: Int64 = 1, port: UInt16 = 0
    ) -> FlowRecord {
        FlowRecord(
            time: WallTime(seconds: second), event: .denied, flow: nil, direction: .outbound,
            port: ServicePort(port, .tcp),
            source: .init(identity: "spiffe://d/ns/default/w/client", version: "", endpoint: nil),
            destination: .init(identity: "spiffe://d/ns/default/w/web", version: "", endpoint: nil),
            isAllowed: false, rule: rule,
            head: PolicyEpochAndHash(epoch: 0, hash: [UInt8](repeating: 1, count: 32))!,
            decisionEpoch: 1, bytesSent: 0, bytesReceived: 0, durationMilliseconds: 0, reason: .policy,
            attempt: FlowRecord.Attempt(name))
    }

    @Test("each distinct refusal is recorded once, and repetitions are summed at the end")
    func once() {
        var table = RefusedAttemptCounter()
        let written = [1, 2, 3].map { table.countRefusal(record("web.mesh", at: $0)) != nil }
        #expect(written == [true, false, false])
        #expect(table.countRefusal(record("db.mesh"), isCompanionQuery: true) != nil)
        // The question for IPv6 comes with the one for IPv4.
        #expect(table.countRefusal(record("db.mesh"), isCompanionQuery: true) == nil)
        // Another reason is another refusal.
        #expect(table.countRefusal(record("web.mesh", rule: "callee isn't running")) != nil)
        #expect(table.sorted.first?.count == 3)
        let sums = table.takeRepeatedRefusalRecords()
        #expect(sums.map(\.event) == [.repeated] && sums.first?.attempt?.count == 3)
        #expect(sums.first?.time == WallTime(seconds: 3))
        #expect(table.takeRepeatedRefusalRecords().isEmpty)
    }

    @Test("refusals past the limit share one entry, so random names fill neither memory nor disk")
    func limit() {
        var table = RefusedAttemptCounter()
        for number in 0..<Limits.refusalsMaximum {
            #expect(table.countRefusal(record("n\(number).example")) != nil)
        }
        #expect(table.countRefusal(record("one.more"))?.attempt?.name == RefusedAttemptCounter.others)
        #expect(table.countRefusal(record("and.another")) == nil)
        #expect(table.sorted.count == Limits.refusalsMaximum + 1)
        #expect(table.takeRepeatedRefusalRecords().map { $0.attempt?.count } == [2])
    }

    /// An IPv4 header of 20 bytes, and what follows.
    private func packet(
        _ number: UInt8, from: [UInt8] = [198, 18, 1, 2], to: [UInt8] = [198, 18, 9, 9], _ rest: [UInt8]
    ) -> [UInt8] {
        [0x45, 0, 0, 40, 0, 0, 0, 0, 64, number, 0, 0] + from + to + rest
    }

    @Test("a reset that answers a first segment is a refused connection, port unreachable a refused datagram")
    func dials() throws {
        let reset: [UInt8] = [0, 81, 0x9C, 0x40, 0, 0, 0, 0, 1, 2, 3, 4, 0x50, 0x14, 0, 0, 0, 0, 0, 0]
        let tcp = try #require(RefusedConnection(packet: packet(6, reset)))
        #expect(tcp.destination.description == "198.18.1.2:81" && tcp.flowProtocol == .tcp)
        #expect(tcp.source.description == "198.18.9.9:40000")
        let inner = packet(
            17, from: [198, 18, 9, 9], to: [198, 18, 1, 2], [0x9C, 0x40, 0, 53, 0, 8, 0, 0])
        let udp = try #require(RefusedConnection(packet: packet(1, [3, 3, 0, 0, 0, 0, 0, 0] + inner)))
        #expect(udp.destination.description == "198.18.1.2:53" && udp.flowProtocol == .udp)
        #expect(RefusedConnection(packet: packet(1, [3, 1, 0, 0, 0, 0, 0, 0] + inner)) == nil)
        for count in 0..<34 {
            #expect(RefusedConnection(packet: Array(packet(6, reset).prefix(count))) == nil)
        }
        for count in 0..<52 {
            let whole = packet(1, [3, 3, 0, 0, 0, 0, 0, 0] + inner)
            #expect(RefusedConnection(packet: Array(whole.prefix(count))) == nil)
        }
    }

    @Test(
        "a remedy names the line, and whose it is",
        arguments: [
            ("no rule in calls", UInt16(0), "add --call web, or calls: [web] to its file"),
            ("no rule in calls", 81, "add --call web:81, or calls: [web:81] to its file"),
            ("no rule in accepts", 80, "add --accept client to web, or accepts: [client] to the file of web"),
            (
                "not in serves", 81,
                "add --serve 81 to web, or serves: [81] to the file of web; if serves isn't set, the program wasn't listening on that port"
            ),
            (RefusalAdvice.notRunning, 5432, "start web, with --name web --serve 5432 --accept client"),
            (
                "policy 3 no rule allows it", 80,
                "add {allow: {from: default/client, to: default/web, ports: [80]}} to the policy's rules, and run mesh policy apply"
            ),
            (
                "policy 3 locks[0] default/web: a leak", 80,
                "remove the lock with mesh policy unlock 'default/web'"
            ),
        ])
    func remedies(_ rule: String, _ port: UInt16, _ wanted: String) {
        let refused = record("web.mesh", rule: rule, port: port)
        #expect(refused.remedy?.description == wanted)
        #expect(refused.refusalMessage == "refused web.mesh: \(rule); \(wanted)")
        #expect(refused.with(event: .open).remedy == nil)
    }

    @Test("a packet that the workload sent is read in both families")
    func sent() throws {
        let ports: [UInt8] = [0x9C, 0x40, 0x1F, 0x90]
        let v4: [UInt8] = [0x45, 0, 0, 60, 0, 0, 0, 0, 64, 6, 0, 0, 198, 18, 0, 9, 198, 18, 0, 7] + ports
        let dial = try #require(RefusedConnection(sent: v4))
        #expect(dial.source == Endpoint(IPAddress(v4: 0xC612_0009), 40_000) && dial.flowProtocol == .tcp)
        #expect(dial.destination == Endpoint(IPAddress(v4: 0xC612_0007), 8080))
        let address = [UInt8](repeating: 0xFD, count: 16)
        let v6 = [0x60, 0, 0, 0, 0, 8, 17, 64] + address + address + ports
        #expect(RefusedConnection(sent: v6)?.destination == Endpoint(try #require(IPAddress(address)), 8080))
        #expect(RefusedConnection(sent: v6)?.flowProtocol == .udp)
        for packet in [v4, v6] {
            for count in packet.indices {
                #expect(RefusedConnection(sent: Array(packet.prefix(count))) == nil)
            }
        }
    }
}
