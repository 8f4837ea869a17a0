import Workloads

extension ProjectIdentity {
    /// The identity that a name gets if no other project has its namespace.
    package init(writtenName: String, followsLinks: Bool = false) {
        self.init(
            namespace: ProgramName.label(writtenName), name: ProjectIdentity.name(of: writtenName),
            writtenName: writtenName, followsLinks: followsLinks)
    }

    /// `myapp` for the directory `My.App`, as docker compose has it. That may be empty.
    package static func normalized(_ name: String) -> String {
        let kept = name.lowercased().filter {
            $0.isASCII && ($0.isLetter || $0.isNumber || "_-".contains($0))
        }
        return String(kept.drop { "_-".contains($0) })
    }

    /// The letters of the written name that docker compose drops.
    package var foreignLetters: String { writtenName.lowercased().filter { $0.isLetter && !$0.isASCII } }

    /// docker compose refuses a name without a Latin letter or a digit. mesh keeps such names apart by their spelling.
    package static func name(of writtenName: String) -> String {
        let name: String = normalized(writtenName)
        return name.isEmpty ? writtenName : name
    }
}
