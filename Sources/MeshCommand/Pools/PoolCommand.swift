import ArgumentParser
import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

struct PoolCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pool", abstract: "Name this domain as a pool, and link it to other pools.",
        discussion: """
            A pool is a domain with a name. mesh --pool NAME COMMAND runs a command on a host of that pool: \
            on this host if it belongs to the pool, and otherwise by ssh, at the destinations in pools.yaml.

            Workloads of linked pools can call each other, if their calls and accepts name each other as \
            POOL/NAMESPACE/NAME.
            """,
        subcommands: [PoolCreate.self, PoolInvite.self, PoolLinkCommand.self, PoolList.self, PoolUnlink.self])
}

extension PoolName {
    init(argument text: String) throws(CommandError) {
        guard let pool = PoolName(parsing: text) else {
            throw CommandError("\"\(text)\" is not a valid pool name", fix: PoolName.advice, exitCode: 64)
        }
        self = pool
    }
}

struct PoolCreate: Command {
    static let configuration = CommandConfiguration(
        commandName: "create", abstract: "Give this domain its permanent name as a pool.",
        discussion: """
            The name is stored in the domain's policy, which requires a policy key or a root key on this \
            host. No workload restarts. Hosts join the pool with mesh invite and mesh join.

            Exit codes: 0 the domain has this name; 1 it has another name, a host runs an earlier release, \
            or signing failed.
            """)

    @Argument(help: "The pool's name, such as eu or staging.") var name: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        let pool = try PoolName(argument: name)
        let paths: MeshPaths = options.directories.paths
        // On a new machine, the node's first start creates the domain.
        _ = try RunningNodeClient(options.directories.value)
        _ = DomainManagers.waitForRoster(paths, seconds: 10) { _ in true }
        if let current = try StoredPolicyReader.poolName(paths) {
            guard current == pool else {
                throw CommandError(
                    "this domain is already the pool \(current), and a pool can't be renamed",
                    fix: "create \(pool) on a machine of another domain")
            }
            let facts: JSON = .object(["pool": .text(name), "created": .bool(false)])
            return CommandOutput(
                text: options.json ? "\(facts)\n" : "this domain is already the pool \(pool)\n")
        }
        if let problem = try PoolChecks.messageNamingEarlierHosts(paths) {
            throw CommandError(problem + "; nothing was changed", fix: PoolChecks.upgradeAdvice)
        }
        try PolicyKey.createIfMissingAndRootIsLocal(paths)
        var draft = try PolicyDraft(following: paths)
        draft.document.poolName = pool
        let rollout = try LocalPolicyDistribution(try draft.signed(), paths, within: 10)
        var output: CommandOutput = rollout.makeCommandOutput(changeDescription: "", json: true)
        let facts: JSON = .object(["pool": .text(name), "created": .bool(true)])
        let lines: [String] = ["this domain is now the pool \(pool)"] + draft.notes
        output.text = options.json ? "\(facts)\n" : lines.map { Table.sanitized($0) + "\n" }.joined()
        if !rollout.isDone {
            output.warning += "mesh: a sidecar on this host doesn't have the new policy yet; see mesh check\n"
        }
        return output
    }
}
