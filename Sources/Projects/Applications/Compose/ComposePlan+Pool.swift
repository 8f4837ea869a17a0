// Reads `pool` in the top-level `x-mesh`, which keeps a project out of all other pools.

import Identity

/// The pool that a compose file restricts its project to.
package enum ProjectPool: Equatable, Sendable {
    case unrestricted
    case named(PoolName)
    /// The file means to name a pool, but the name isn't known, for this reason. No command may then act on the project.
    case unknown(reason: String)

    package init(root: ComposeValue) {
        let entries: [ComposeValue.Entry] = root["x-mesh"]?.entries ?? []
        if let value = entries.first(where: { $0.key == ComposePlan.poolKey })?.value {
            self =
                value.text.flatMap(PoolName.init(parsing:)).map(ProjectPool.named)
                ?? .unknown(reason: "\(value.diagnosticDescription) is not a valid pool name")
        } else if let entry = entries.first(where: { MisplacedMeshSettingsFinder.isMisspeltPoolKey($0.key) })
        {
            self = .unknown(reason: "x-mesh has no key \(entry.key)")
        } else {
            self = .unrestricted
        }
    }
}

extension ComposeProject {
    package var pool: ProjectPool { ProjectPool(root: root) }
}

extension ComposePlan {
    static let poolKey: String = "pool"

    package var pool: ProjectPool { project.pool }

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
