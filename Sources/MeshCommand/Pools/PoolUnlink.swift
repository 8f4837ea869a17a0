import ArgumentParser
import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

struct PoolUnlink: Command {
    static let configuration = CommandConfiguration(
        commandName: "unlink", abstract: "End the link to another pool, and close all flows with it.",
        discussion: """
            Requires a policy key on this host, and no cooperation from the other pool. Configs and rules \
            that name the pool stay, and apply again if a pool is linked under that name.

            Exit codes: 0 enforced on this host; 1 no such link, signing failed, or a local sidecar does not \
            enforce it yet.
            """)

    @Argument(help: "The pool's name, as listed by mesh pool list.", completion: .list([])) var name: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let pool = try PoolName(argument: name)
        let paths: MeshPaths = options.directories.paths
        let linked: [PoolName] = PoolLinks(of: try StoredPolicyReader.allPolicies(paths)).all.map(\.pool)
        guard linked.contains(pool) else {
            throw CommandError(
                "\(pool) isn't linked",
                fix: linked.isEmpty
                    ? "there are no links"
                    : "current links: \(linked.map(\.description).joined(separator: ", "))")
        }
        var draft = try PolicyDraft(following: paths)
        draft.document.links.removeAll { $0.pool == pool }
        let users: String = PoolPermissions(paths).usage.dependentsClause(for: pool)
        return try LocalPolicyDistribution(try draft.signed(), paths, within: 10).makeCommandOutput(
            changeDescription: "unlinked \(pool)",
            notes: draft.notes
                + (users.isEmpty
                    ? [] : ["each host refuses calls with \(pool) once it has this policy\(users)"]),
            json: options.json)
    }
}
