import Primitives
import Testing

@testable import Workloads

@Suite("How many instances a config wants") struct InstanceRangeTests {
    private func place(_ texts: String...) throws(ConfigurationError) -> PlacementSettings {
        var placement = PlacementSettings()
        placement.reserve.processors = 500
        placement.reserve.memory = 1 << 20
        for text in texts { try placement.parseInstancesSetting(text) }
        return placement
    }

    @Test("a range is read in any order and spelling, and written and read again")
    func range() throws {
        let placement = try place("most=10", "Min=2", "CPU=70 %", "memory=512 MiB", "down=never", "up=30s")
        #expect(placement.count == .number(2) && placement.autoscalingError == nil)
        let range = try #require(placement.range)
        #expect((range.least, range.most) == (2, 10))
        #expect(range.processor == .share(70) && range.memory == .each(512 << 20))
        #expect(range.downAfter == nil && range.upAfter == .seconds(30))
        var whole = placement
        whole.budget = AvailabilityBudget(.share(50))
        #expect(try PlacementSettings(whole.item) == whole)
        // As it stands in a file.
        guard case .fields(let fields) = range.value else { throw CBORError.unexpected(field: "range") }
        var again = AutoscalingRange()
        for case (let name, .text(let text)) in fields { try again.parseSetting(name, text) }
        #expect(again == range)
        #expect(throws: ConfigurationError.self) { try self.place("500m") }
    }

    @Test("an invalid instance range is refused")
    func refused() throws {
        for text in [
            "least=0", "least=few", "most=1001", "processor=0%", "processor=10001%", "processor=much",
            "down=2h",
            "speed=3",
        ] { #expect(throws: ConfigurationError.self, "\(text)") { try place(text) } }
    }

    @Test("an instance range needs a maximum, a target, and reserves if the target is a percentage")
    func contradictions() throws {
        #expect(try place("least=2", "processor=70%").autoscalingError?.what.contains("no max") == true)
        #expect(try place("least=5", "most=4", "processor=70%").autoscalingError != nil)
        #expect(try place("most=4").autoscalingError?.fix.contains("cpu") == true)
        var none = try place("most=4", "processor=70%")
        #expect(none.autoscalingError == nil)
        none.reserve = PlacementSettings.ResourceRequest()
        #expect(none.autoscalingError?.fix == "add reserves: {processors: 0.5}")
        none.range?.processor = .each(200)
        #expect(none.autoscalingError == nil)
        none.isExclusive = true
        #expect(none.autoscalingError != nil)
    }

    @Test("digests are stored by image name, and a bare digest applies to any image")
    func digests() throws {
        let one = "sha256:" + String(repeating: "a", count: 64)
        let other = "sha256:" + String(repeating: "b", count: 64)
        let web = try ContainerImageName(parsing: "nginx")
        let page = try ContainerImageName(parsing: "ghcr.io/a/page:1")
        var digests = ImageDigests()
        #expect(digests.isEmpty)
        (digests[web], digests[page]) = (one, other)
        let read = ImageDigests(parsing: digests.text)
        #expect(read == digests && read[web] == one && read[page] == other)
        #expect(ImageDigests(parsing: one)[web] == one && ImageDigests(parsing: "x=y sha256:1").isEmpty)
        var changed = digests
        changed[page] = one
        #expect(changed.differs(from: digests) && !digests.differs(from: ImageDigests()))
    }
}
