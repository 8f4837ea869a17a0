import Foundation
import Testing

/// These tests fail if a step after a release is forgotten, so that CI always runs beside the previous release.
@Suite("The list of releases")
struct ReleaseListTests {
    private func text(of path: String) throws -> String { try #require(SourceTree.text(of: path)) }

    private func releases() throws -> [(commit: Substring, version: Substring)] {
        try text(of: "Scripts/releases").matches(of: /(?m)^([0-9a-f]+) (\S+)$/).map { ($0.1, $0.2) }
    }

    @Test("FormerRelease has the same commits in the same order")
    func sameCommits() throws {
        let source = try text(of: "Tests/EndToEnd/Harness/FormerRelease.swift")
        let commits = source.matches(of: /case \w+ = "([0-9a-f]+)"/).map { $0.1 }
        #expect(commits.count >= 5)
        #expect(try releases().map { $0.commit } == commits)
    }

    @Test("a build with unreleased changes says so in its version, and follows the last listed release")
    func version() throws {
        let source = try text(of: "Sources/Base/Primitives/MeshRelease.swift")
        let version = try #require(source.firstMatch(of: /let version = "(.*)"/)).1
        let sections = try text(of: "CHANGELOG.md").components(separatedBy: "\n## [").dropFirst()
        let unreleased = try #require(sections.first)
        let versions = sections.dropFirst().map { $0.prefix { $0 != "]" } }
        let previous = try #require(try releases().last).version
        if unreleased.contains("\n- ") || version.hasSuffix("+dev") {
            #expect(version == versions[0] + "+dev")
            #expect(previous == versions[0], "add the release \(versions[0]) to Scripts/releases")
        } else {
            #expect(version == versions[0])
            #expect(previous == versions[1], "only the commit of a release has a version without +dev")
        }
    }
}
