// Strings that the system takes as bytes: arguments, variables, names of files. Most are UTF-8, and none has to be.

import CLinuxShims
import Glibc
import SystemIO

package struct SystemText: Hashable, Sendable, CustomStringConvertible {
    /// Without the closing zero.
    package let bytes: [UInt8]

    package init(_ bytes: [UInt8]) { self.bytes = bytes }

    package init(_ text: String) { bytes = Array(text.utf8) }

    init(_ pointer: UnsafePointer<CChar>) {
        bytes = Array(UnsafeRawBufferPointer(start: pointer, count: strlen(pointer)))
    }

    init(nameOf entry: UnsafeMutablePointer<dirent>) {
        bytes = withUnsafeBytes(of: &entry.pointee.d_name) { Array($0.prefix { $0 != 0 }) }
    }

    /// For people, and for consumers that take only text: invalid UTF-8 is replaced.
    package var description: String { String(decoding: bytes, as: UTF8.self) }

    /// Nil where it isn't UTF-8.
    var text: String? { String(validating: bytes, as: UTF8.self) }

    /// As C takes it.
    var terminated: [CChar] { bytes.map { CChar(truncatingIfNeeded: $0) } + [0] }

    /// The words of this process's command line, its own name first.
    static let arguments = list(mesh_arguments())

    /// This process's environment as it is now.
    static func environment() -> [SystemText] { list(mesh_environment()) }

    private static func list(_ pointers: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>) -> [SystemText] {
        var texts: [SystemText] = []
        var next = pointers
        while let pointer = next.pointee {
            texts.append(SystemText(pointer))
            next += 1
        }
        return texts
    }
}

extension CStrings {
    init(_ texts: [SystemText]) { self.init(copies: texts.map { strdup($0.terminated) }) }
}
