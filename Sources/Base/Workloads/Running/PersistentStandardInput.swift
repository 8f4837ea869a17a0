/// A standard input that never reaches end-of-file, for compose's keys `stdin_open` and `tty`.
package enum PersistentStandardInput: String, Sendable {
    case pipe
    case terminal

    /// The launcher's environment variable, which lists `PROGRAM:KIND` for each program. Earlier releases ignore it.
    package static let variableName: String = "MESH_OPEN_INPUT"

    /// Returns the launcher's environment variable as `NAME=value`, or nil if `inputs` is empty.
    ///
    /// - Parameter inputs: the kind of standard input, by program name. In a workload with a single program, that name is empty.
    package static func environmentEntry(for inputs: [String: PersistentStandardInput]) -> String? {
        let entries: [String] = inputs.map { "\($0):\($1.rawValue)" }.sorted()
        return entries.isEmpty ? nil : "\(variableName)=\(entries.joined(separator: ","))"
    }

    package init?(of program: String, in value: String) {
        guard let entry = value.split(separator: ",").first(where: { $0.hasPrefix(program + ":") }) else {
            return nil
        }
        self.init(rawValue: String(entry.dropFirst(program.count + 1)))
    }
}
