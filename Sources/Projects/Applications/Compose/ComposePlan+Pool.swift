// Reads `pool` in the top-level `x-mesh`, which keeps a project out of all other pools.

import Identity

extension ComposeProject {
    /// The pool that the project belongs to; nil if the file names none, or if the name is invalid and is reported as a finding.
    package var pool: PoolName? {
        root["x-mesh"]?[ComposePlan.poolKey]?.text.flatMap(PoolName.init(parsing:))
    }
}

extension ComposePlan {
    static let poolKey: String = "pool"

    package var pool: PoolName? { project.pool }

    /// Refuses an empty name too, because an unset variable would otherwise let the project start in any pool.
    static func findingsForInvalidPool(of project: ComposeProject) -> [ComposeFinding] {
        guard let entry = project.root["x-mesh"]?.entries.first(where: { $0.key == poolKey }),
            entry.value.text.flatMap(PoolName.init(parsing:)) == nil
        else { return [] }
        return [
            ComposeFinding(
                file: entry.value.source.path, line: entry.line, key: "x-mesh.\(poolKey)",
                fate: .refused(
                    "\(entry.value.diagnosticDescription) is not a valid pool name", fix: PoolName.advice))
        ]
    }
}
