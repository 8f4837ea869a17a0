import Foundation
import Testing

@testable import Applications

@Suite("The table of compose keys")
struct ComposeTableTests {
    @Test("docs/reference/compose-keys.md says what the table says")
    func document() throws {
        let place = URL(filePath: #filePath).appending(path: "../../../../../docs/reference/compose-keys.md")
            .standardized
        if ProcessInfo.processInfo.environment["MESH_WRITE_TABLES"] != nil {
            try ComposePage.text.write(to: place, atomically: true, encoding: .utf8)
        }
        #expect(
            try String(contentsOf: place, encoding: .utf8) == ComposePage.text,
            "run the tests once with MESH_WRITE_TABLES=1, and read what changed")
    }

    @Test("each key stands once, and keys without effect are of ten kinds at most")
    func rows() {
        let paths = ComposeKey.documentationRows.map(\.path)
        #expect(paths.count > 200 && Set(paths).count == paths.count)
        #expect(ComposeKey.NoEffectReason.allCases.count <= 10)
        for kind in ComposeKey.NoEffectReason.allCases {
            #expect(
                ComposeKey.documentationRows.contains { $0.key.fate == .withoutEffect(kind) },
                "no key is of \(kind)")
        }
    }
}
