import Primitives
import Testing

@testable import SidecarProtocol
@testable import Workloads

@Suite struct ZoneTests {
    @Test("a zone is read as people write it, and what can't be one is refused")
    func names() throws {
        #expect(Zone("EU-West-1a") == Zone("eu-west-1a"))
        #expect(Zone("rack_7.b")?.name == "rack_7.b")
        let longest = String(repeating: "z", count: Limits.zoneBytesMaximum)
        #expect(Zone(longest) != nil && Zone(longest + "z") == nil)
        for wrong in ["", " ", "-a", "a-", "eu west", "eu/west", "zürich", "a\n"] {
            #expect(Zone(wrong) == nil)
            #expect(throws: ConfigurationError.self) { try Zone(parsing: wrong) }
        }
    }

    @Test("a host's labels name its zone, also as Kubernetes has them")
    func labels() {
        #expect(Zone(labels: ["zone": "a", "topology.kubernetes.io/zone": "b"]) == Zone("a"))
        #expect(Zone(labels: ["topology.kubernetes.io/zone": "b"]) == Zone("b"))
        #expect(Zone(labels: ["disk": "ssd"]) == nil)
    }

    @Test("an announcement carries the zone, and one without has none")
    func announced() throws {
        let tests = try AnnouncementTests()
        var announcement = tests.announcement()
        #expect(announcement.zone == nil)
        announcement.set(zone: Zone("eu-1"))
        let bytes = try announcement.signed(by: tests.keys)
        #expect(try Announcement(canonical: bytes).zone == Zone("eu-1"))
    }
}
