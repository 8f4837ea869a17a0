import Applications
import Identity
import Primitives
import Testing
import Workloads

@testable import ConfigFiles
@testable import HostSupport

/// Each limit at its value, and one past it.
@Suite struct ComposeLimitTests {
    private func service(_ lines: String) -> String { "services:\n  web:\n    image: a\n    \(lines)\n" }

    @Test("the number of ports in one entry is limited")
    func ports() throws {
        let last = 9_999 + Limits.composePortsMaximum
        let most = try ComposeFiles.plan(service("ports: [\"10000-\(last):10000-\(last)\"]"))
        #expect(
            most.refusals == [] && most.workloads[0].configuration.publish.count == Limits.composePortsMaximum
        )
        let more = try ComposeFiles.plan(service("ports: [\"10000-\(last + 1):10000-\(last + 1)\"]"))
        #expect(more.refusals.first?.contains("the maximum is \(Limits.composePortsMaximum)") == true)
    }

    @Test("the number of services in one network is limited")
    func network() throws {
        func plan(_ count: Int) throws -> ComposePlan {
            try ComposeFiles.plan("services:\n" + (0..<count).map { "  s\($0): {image: a}\n" }.joined())
        }
        #expect(try plan(Limits.configurationListMaximum + 1).refusals == [])
        #expect(
            try plan(Limits.configurationListMaximum + 2).refusals.first?.contains("smaller networks") == true
        )
    }

    @Test("the number of includes is limited")
    func inclusions() throws {
        func files(_ count: Int) -> [String: String] {
            [
                "compose.yaml": "include: [\(String(repeating: "a.yaml, ", count: count))]",
                "a.yaml": service(""),
            ]
        }
        #expect(try ComposeFiles.plan(files(Limits.composeInclusionsMaximum)).workloads.count == 1)
        #expect(throws: FileLineDiagnostic.self) {
            try ComposeFiles.plan(files(Limits.composeInclusionsMaximum + 1))
        }
    }

    @Test("an env file has a size limit, and may have invalid UTF-8 only in comments")
    func text() throws {
        #expect(try TextFileNormalizer.decodeText(Array("A=1\r\nB=2\r".utf8), atMost: 9) == "A=1\nB=2\n")
        #expect(throws: ConfigurationProblem.self) {
            try TextFileNormalizer.decodeText(Array("A=1".utf8), atMost: 2)
        }
        #expect(try TextFileNormalizer.decodeText(Array("A=1 # ".utf8) + [0xFC], atMost: 9).hasPrefix("A=1"))
        let error = #expect(throws: ConfigurationProblem.self) {
            try TextFileNormalizer.decodeText(Array("\nA=".utf8) + [0xFC], atMost: 9)
        }
        #expect(error?.line == 2)
    }

    @Test("the nesting depth of values is limited")
    func depth() throws {
        func nested(_ depth: Int) -> String {
            "x-a: " + String(repeating: "[", count: depth) + String(repeating: "]", count: depth) + "\n"
                + service("")
        }
        // The file's own mapping is the first level.
        #expect(try ComposeFiles.plan(nested(Limits.composeDepthMaximum - 1)).refusals == [])
        #expect(throws: FileLineDiagnostic.self) { try ComposeFiles.plan(nested(Limits.composeDepthMaximum)) }
    }

    @Test("a compose file's size and a project's number of files are limited")
    func sizes() throws {
        let text = service("")
        let filled = text + String(repeating: "#", count: Limits.composeFileBytesMaximum - text.utf8.count)
        #expect(try ComposeFiles.plan(filled).refusals == [])
        #expect(throws: FileLineDiagnostic.self) { try ComposeFiles.plan(filled + "#") }
        func project(_ count: Int) -> [String: String] {
            var files = [
                "compose.yaml": "include: [\((1..<count).map { "\($0).yaml" }.joined(separator: ", "))]\n"
                    + text
            ]
            for number in 1..<count { files["\(number).yaml"] = "services: {s\(number): {image: a}}" }
            return files
        }
        let most = Limits.composeFilesMaximum
        #expect(try ComposeFiles.plan(project(most)).workloads.count == most)
        #expect(throws: FileLineDiagnostic.self) { try ComposeFiles.plan(project(most + 1)) }
    }
}
