/// A standard input that never reaches end-of-file, for compose's keys `stdin_open` and `tty`.
package enum PersistentStandardInput: String, Sendable {
    case pipe
    case terminal

    /// The launcher's environment variable, which lists `PROGRAM:KIND` for each program. Earlier releases ignore it.
    package static let variableName: String = "MESH_OPEN_INPUT"

    /// Returns the environment entry for the launcher, or nil if there are no inputs.
    ///
    /// - Parameter inputs: the input kinds by program name, which is empty in a workload with a single program.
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
