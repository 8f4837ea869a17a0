import CLinuxShims

/// The environment variables of this process.
package enum ProcessEnvironment {
    package static func environment() -> [String: String] {
        var variables: [String: String] = [:]
        guard var next = mesh_environment() else { return [:] }
        while let entry = next.pointee {
            let text = String(cString: entry)
            if let end = text.firstIndex(of: "=") {
                variables[String(text[..<end])] = String(text[text.index(after: end)...])
            }
            next += 1
        }
        return variables
    }
}
