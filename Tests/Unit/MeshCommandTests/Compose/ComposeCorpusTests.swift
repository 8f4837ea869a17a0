import Applications
import Corpus
import Foundation
import Testing

@testable import Deployments
@testable import HostSupport

/// Real files, read where they lie.
@Suite("Real compose files")
struct ComposeCorpusTests {
    static let files: [String] = Corpus.yamlFiles(in: "compose", for: "real compose files").map { $0.path }

    static func plan(
        _ path: String, variables: [String: String] = [:], read: ((String) -> [UInt8]?)? = nil
    ) throws(FileLineDiagnostic) -> ComposePlan {
        let surroundings = ComposeProject.LoadingInputs(
            variables: variables, profiles: ["*"], name: "corpus", home: "/",
            tree: { (source) throws(FileLineDiagnostic) in
                let bytes = read?(source.path) ?? (try? FileContent.read(source.path, atMost: 1 << 20)) ?? []
                return try ComposeYAMLParser.parseNonEmptyDocuments(bytes, source)
            }, read: { path in (try? String(contentsOfFile: path, encoding: .utf8)) })
        let directory = FilePath.directory(of: path)
        let project = try ComposeProject([path], directory: directory, surroundings)
        return ComposePlan(project, surroundings, host: ComposeFiles.host)
    }

    @Test("at least 85% of the real compose files can be applied, and every service key is accounted for")
    func all() throws {
        guard !ComposeCorpusTests.files.isEmpty else { return }
        var refused: [String] = []
        for path in ComposeCorpusTests.files {
            let plan = try ComposeCorpusTests.plan(path)
            let told = Set(plan.findings.map(\.key))
            for service in plan.project.root["services"]?.entries ?? [] {
                for key in service.value.entries {
                    #expect(
                        told.contains("services.\(service.key).\(key.key)"),
                        "\(path): \(key.key) is passed over")
                }
            }
            if !plan.refusals.isEmpty { refused.append("\(path): \(plan.refusals[0])") }
        }
        let isMost = refused.count * 20 <= ComposeCorpusTests.files.count * 3
        #expect(
            isMost,
            "\(refused.count) of \(ComposeCorpusTests.files.count) are refused:\n\(refused.joined(separator: "\n"))"
        )
    }
}
