// A byte string used with the OS, such as an argument, environment variable or file name. It is usually, but not necessarily, UTF-8.

import CLinuxShims
import Glibc
import SystemIO

package struct OSString: Hashable, Sendable, CustomStringConvertible {
    /// The bytes, without a terminating NUL.
    package let bytes: [UInt8]

    package init(_ bytes: [UInt8]) { self.bytes = bytes }

    package init(_ text: String) { bytes = Array(text.utf8) }

    init(_ pointer: UnsafePointer<CChar>) {
        bytes = Array(UnsafeRawBufferPointer(start: pointer, count: strlen(pointer)))
    }

    init(nameOf entry: UnsafeMutablePointer<dirent>) {
        bytes = withUnsafeBytes(of: &entry.pointee.d_name) { Array($0.prefix { $0 != 0 }) }
    }

    /// The text for display and for APIs that need a `String`. Invalid UTF-8 is replaced.
    package var description: String { String(decoding: bytes, as: UTF8.self) }

    /// The bytes as a string, or nil if they aren't valid UTF-8.
    var text: String? { String(validating: bytes, as: UTF8.self) }

    /// The bytes as a NUL-terminated C string.
    var cString: [CChar] { bytes.map { CChar(truncatingIfNeeded: $0) } + [0] }

    /// This process's command-line arguments, starting with the executable's name.
    static let arguments = makeArray(mesh_arguments())

    /// Returns this process's current environment.
    static func environment() -> [OSString] { makeArray(mesh_environment()) }

    private static func makeArray(_ pointers: UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>)
        -> [OSString]
    {
        var texts: [OSString] = []
        var next = pointers
        while let pointer = next.pointee {
            texts.append(OSString(pointer))
            next += 1
        }
        return texts
    }
}

extension CStringArray {
    init(_ texts: [OSString]) { self.init(copies: texts.map { strdup($0.cString) }) }
}
