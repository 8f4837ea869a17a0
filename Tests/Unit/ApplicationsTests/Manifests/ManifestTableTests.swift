import Corpus
import Foundation
import Testing

@testable import Applications

@Suite("The table of manifests' fields")
struct ManifestTableTests {
    @Test("docs/reference/kubernetes-keys.md says what the table says")
    func document() throws {
        let place = URL(filePath: #filePath).appending(
            path: "../../../../../docs/reference/kubernetes-keys.md"
        ).standardized
        if ProcessInfo.processInfo.environment["MESH_WRITE_TABLES"] != nil {
            try ManifestPage.text.write(to: place, atomically: true, encoding: .utf8)
        }
        #expect(
            try String(contentsOf: place, encoding: .utf8) == ManifestPage.text,
            "run the tests once with MESH_WRITE_TABLES=1, and read what changed")
    }

    @Test(
        "each field path is listed once, and no field that is read is documented as having no effect")
    func rows() {
        for kind in ManifestKind.allCases {
            let lines = ManifestField.documentationRows(kind.fields)
            #expect(Set(lines.map(\.path)).count == lines.count, "\(kind)")
            for line in lines where line.field.read != nil {
                if case .withoutEffect = line.field.fate { Issue.record("\(kind) \(line.path)") }
            }
        }
    }

    @Test("nineteen of twenty published workloads can be applied, or are refused for a reason that holds")
    func published() throws {
        let files = Corpus.yamlFiles(in: "manifests", for: "published manifests")
        guard !files.isEmpty else { return }
        var count = 0
        var refused = [String]()
        for file in files {
            let text = try String(contentsOf: file, encoding: .utf8)
            let documents = try ManifestFixture.documents(text, path: file.lastPathComponent)
            let plan = ManifestFixture.plan(documents)
            count += plan.objects.all.count { $0.kind.isWorkload }
            refused += plan.findings.compactMap { finding in
                guard case .refused(let what, _) = finding.fate else { return nil }
                // Disks that a cloud attaches.
                return what.hasPrefix("only the host can attach")
                    ? nil : "\(finding.file):\(finding.line) \(what)"
            }
        }
        #expect(count > 0 && refused.count * 20 <= count, "\(refused) of \(count)")
    }
}
