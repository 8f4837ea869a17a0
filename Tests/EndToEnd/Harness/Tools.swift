import Foundation
import Glibc
import ProgramFiles

extension Mesh {
    private static let tools = URL(filePath: #filePath).deletingLastPathComponent()
        .appending(path: "../../../.build/tools").standardized

    /// Copies a file or directory that Scripts/test-tools has installed, since this mesh's user may not be able to read the
    /// checkout. Skips the test where it is missing.
    @discardableResult
    func copyTool(_ name: String, into directory: String) throws -> String {
        let source = Mesh.tools.appending(path: name)
        guard access(source.path, F_OK) == 0 else {
            try Skip.now("\(name) isn't installed (Scripts/test-tools)")
        }
        let copy = "\(directory)/\(source.lastPathComponent)"
        try ProgramFiles.copy(source.path, to: copy)
        return copy
    }
}
