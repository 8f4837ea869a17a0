import Testing

@testable import Identity
@testable import Workloads

@Suite struct ImageVersionTests {
    @Test(
        "a workload without a version has that of its image's tag",
        arguments: [
            ("web:1.4", "1.4"), ("ghcr.io/shop/web:v2.0-alpine", "v2.0-alpine"), ("web", "0"),
            ("web:latest", "0"), ("localhost:5000/web", "0"), ("localhost:5000/web:3", "3"),
            ("web:1.4@sha256:" + String(repeating: "a", count: 64), "1.4"),
            ("web:" + String(repeating: "1", count: 64), String(repeating: "1", count: 64)),
            ("web:" + String(repeating: "1", count: 65), "0"), ("", "0"),
        ])
    func tag(_ image: String, _ version: String) throws {
        var configuration = WorkloadConfiguration(
            workload: try WorkloadName(namespace: "default", name: "web"))
        configuration.image.name = image
        #expect(configuration.effectiveVersion == version)
        configuration.version = "7"
        #expect(configuration.effectiveVersion == "7")
    }
}
