import Workloads

extension ComposeProjectIdentity {
    /// Creates the identity for a project name, assuming that no other project already uses its namespace.
    package init(writtenName: String, followsLinks: Bool = false) {
        self.init(
            namespace: ProgramName.sanitized(writtenName),
            name: ComposeProjectIdentity.effectiveName(forWrittenName: writtenName),
            writtenName: writtenName, followsLinks: followsLinks)
    }

    /// Normalizes a project name as docker compose does, so that `My.App` becomes `myapp`. The result may be empty.
    package static func normalized(_ name: String) -> String {
        let kept = name.lowercased().filter {
            $0.isASCII && ($0.isLetter || $0.isNumber || "_-".contains($0))
        }
        return String(kept.drop { "_-".contains($0) })
    }

    /// The non-ASCII letters of the written name, which docker compose drops.
    package var nonASCIILetters: String { writtenName.lowercased().filter { $0.isLetter && !$0.isASCII } }

    /// Returns the normalized project name. A name without any ASCII letter or digit is returned as written: docker compose
    /// rejects such names, but mesh tells them apart by their spelling.
    package static func effectiveName(forWrittenName writtenName: String) -> String {
        let name: String = normalized(writtenName)
        return name.isEmpty ? writtenName : name
    }
}
