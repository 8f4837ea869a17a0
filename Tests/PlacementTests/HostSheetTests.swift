// A host's sheet comes from other hosts, of other versions too.

import Placement
import Primitives
import SeededInput
import SidecarProtocol
import Testing

@Suite("Host sheets")
struct HostSheetTests {
    static func sheet() throws -> HostSheet {
        let web = try WorkloadName(namespace: "shop", name: "web")
        var sheet = HostSheet(host: "a", begun: 7)
        sheet.number = 3
        sheet.duty = .cordoned
        sheet.capacity.memory = 1 << 30
        sheet.capacity.processors = 2_000
        sheet.labels = ["disk": "ssd"]
        sheet.volumes = ["shop/data"]
        sheet.claims[Slot(web, 2)] = HostSheet.Claim(epoch: 4, version: .max, standing: .ready)
        sheet.counts[web] = HostSheet.Count(number: 3, reason: "they use 80% of 70%")
        sheet.details.volumeTimes = ["shop/data": 5]
        sheet.details.operates = ["shop/*"]
        sheet.details.own = [web]
        sheet.details.leases[web] = LeaseStatus(LeaseRecord(LeaseOrigin(host: "a", time: 4)))
        sheet.details.leases[web]?.lapsed = LeaseTerm(epoch: 2, holder: "b")
        sheet.refusals[web] = HostSheet.Refusal(version: 1, reason: "no room", kind: .failing)
        sheet.claims[Slot(web, 2)]?.isOnTrial = true
        sheet.setbacks = [
            Setback(web, version: 9, .ended("exit code 3")), Setback(web, version: 8, .overridden(by: "b")),
            Setback(web, version: 7, .notUpdated("no registry")),
        ]
        sheet.details.pressure = HostPressure(.memory, isAcute: true)
        let line = Publication(port: ServicePort(80, .tcp), target: 8080, callee: web)
        sheet.details.ports = [GatewayPort(line, result: 98), GatewayPort(line, result: nil)]
        return sheet
    }

    @Test("is read as it was written")
    func round() throws {
        let sheet = try Self.sheet()
        #expect(try HostSheet(canonical: sheet.encoded()) == sheet)
    }

    @Test("one of a later version is read, and what isn't known there takes no work")
    func later() throws {
        var fields = try CBORFields(try CBOR(canonical: try Self.sheet().encoded()), of: "sheet")
        fields[66] = .text("new")
        fields[5] = .text("sleepy")
        let read = try HostSheet(canonical: fields.item.encoded())
        #expect(read.duty == .cordoned && read.claims.count == 1)
    }

    @Test("one that has come in part is refused")
    func damaged() throws {
        let bytes = try Self.sheet().encoded()
        for length in 0..<bytes.count {
            #expect(throws: (any Error).self) { try HostSheet(canonical: Array(bytes[..<length])) }
        }
    }
}
