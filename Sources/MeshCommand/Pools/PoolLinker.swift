// This pool's half of a new link, which is the same for `mesh pool invite` and `mesh pool link`.

import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct PoolLinkOptions: ParsableArguments {
    @Flag(
        help: "Link a rebuilt pool under the name of an existing link. The new pool inherits its permissions."
    )
    var replace: Bool = false
    @Option(
        help: """
            Port to listen on for other hosts, unless set in the node's config file (default: 7400, or the \
            next free port).
            """)
    var port: UInt16?

    func validate() throws {
        guard port != 0 else { throw ValidationError("--port must be 1 to 65535") }
    }
}

struct PoolLinker {
    /// How long a command waits for the first connection between the two pools' nodes.
    private static let connectSeconds: Int = 15

    let name: PoolName
    let listening: NodeListeningPort
    private let directories: MeshDirectories
    private let mayReplace: Bool

    private var paths: MeshPaths { directories.paths }

    /// Checks that this host can make a link, and changes nothing.
    init(_ directories: MeshDirectories, _ options: PoolLinkOptions) throws(CommandError) {
        let paths: MeshPaths = directories.paths
        guard let name = try StoredPolicyReader.poolName(paths) else {
            throw CommandError("this domain isn't a pool", fix: "name it first with mesh pool create NAME")
        }
        if let dismissal = HostMembership.exclusionReason(paths) {
            throw CommandError(dismissal.problemDescription, fix: dismissal.fix)
        }
        self.name = name
        self.directories = directories
        mayReplace = options.replace
        listening = try NodeListeningPort(paths, desired: options.port)
        let draft = try PolicyDraft(following: paths)
        guard draft.key.bundle.isLocal else { throw Self.error(.offlineRoot, about: name, in: name) }
        try PolicyDraft.requireSizeForLinks(try draft.signed())
    }

    /// Makes the node accept other hosts. A node without a listen address has no certificate with which to call another pool.
    func startNode() throws(CommandError) -> RunningNodeClient {
        try listening.saveListenAddressToNodeConfig()
        return try RunningNodeClient(directories)
    }

    /// Describes this pool. The epoch is that of the policy that will have the link, since earlier policies may lack revocations.
    func introduction() throws(CommandError) -> PoolIntroduction {
        let draft = try PolicyDraft(following: paths)
        let epoch: UInt64 = draft.held.validPolicies.map(\.head.epoch).max() ?? 0
        return PoolIntroduction(name: name, bundle: draft.key.bundle, policyEpoch: epoch + 1)
    }

    // MARK: Checks

    /// Throws unless this pool accepts a link to `other`. Returns the links that the new link replaces.
    @discardableResult
    func check(_ other: PoolIntroduction) throws(CommandError) -> [PoolLink] {
        let own: PoolIntroduction = try introduction()
        let links: [PoolLink] = PoolLinks(of: try StoredPolicyReader.allPolicies(paths)).all
        do throws(PoolLinkObjection) {
            return try PoolLinkObjection.check(linking: own, to: other, links: links, mayReplace: mayReplace)
        } catch {
            throw Self.error(error, about: other.name, in: name)
        }
    }

    /// Returns what a pool that is linked as `pool` may do at once, because configs or rules already name it.
    func inheritedPermissions(of pool: PoolName) -> [String] { PoolPermissions(paths).lines(for: pool) }

    private static func error(_ objection: PoolLinkObjection, about other: PoolName, in own: PoolName)
        -> CommandError
    {
        switch objection {
        case .isOwnPool:
            CommandError(
                "\(other) has the same name or trust domain as \(own)",
                fix: "link two different pools; to add a host to a pool, use mesh invite and mesh join")
        case .offlineRoot:
            CommandError(
                "a pool with an offline root can't be linked, because other pools can't follow its rotation",
                fix: "link pools whose managers hold their root keys")
        case .linkedAs(let pool):
            CommandError(
                "\(own) has already linked the trust domain of \(other), under the name \(pool)",
                fix: "run mesh pool unlink \(pool) in \(own) first")
        case .nameTaken:
            CommandError(
                "\(own) is already linked to another pool with the name \(other)",
                fix: "if \(other) was rebuilt, add --replace to the command in \(own)")
        case .tooManyLinks:
            CommandError(
                "\(own) already has \(Limits.poolLinksMaximum) links, which is the limit",
                fix: "end a link with mesh pool unlink")
        }
    }

    // MARK: Linking

    /// Stores the link's anchor, and signs a policy with the link.
    ///
    /// - Parameters:
    ///   - own: the description that the other pool has received, whose trust bundle is that pool's anchor.
    ///   - peer: the other command's address. Private addresses of the other pool are used only if this address is private.
    ///   - seeds: the addresses in the token, or none on the inviting side.
    func link(
        _ id: PoolLinkID, key: [UInt8], from own: PoolIntroduction, to other: PoolIntroduction,
        peer: Endpoint,
        seeds: [JoinToken.Address] = []
    ) throws -> PoolLink {
        let replaced: [PoolLink] = try check(other)
        let isPrivate: Bool = peer.address.isInternal
        let usable: [JoinToken.Address] = seeds.filter {
            guard case .endpoint(let endpoint) = $0 else { return true }
            return isPrivate || !endpoint.address.isInternal
        }
        let anchor = PoolAnchor(bundle: other.bundle, ownBundle: own.bundle, key: key, seeds: usable)
        let link = PoolLink(
            id: id, pool: other.name, anchor: anchor, policyEpoch: other.policyEpoch,
            allowsPrivateAddresses: isPrivate)
        var draft = try PolicyDraft(following: paths)
        draft.document.links.removeAll(where: replaced.contains)
        draft.document.links.append(link)
        let policy: SignedPolicy = try draft.signed()
        // The anchor is written first, because a policy with the link is useless without it.
        try KeyFiles.makeDirectory(paths.poolsDirectory)
        try KeyFiles.writeAtomically(
            paths.poolFile(id), try PoolRecord(link, anchor: anchor.encoded()).encoded())
        try LocalPolicyDistribution(policy, paths, within: 10).requireStored()
        return link
    }

    /// Waits for the two pools' nodes to connect, and describes the link.
    func makeOutput(for link: PoolLink, json isJSON: Bool) throws(CommandError) -> CommandOutput {
        let deadline: Int = MonotonicTime.millisecondsExcludingSuspend() + Self.connectSeconds * 1_000
        var status = try PoolLinkStatus(link, paths)
        while !status.isConnected, MonotonicTime.millisecondsExcludingSuspend() < deadline {
            usleep(20_000)
            status = try PoolLinkStatus(link, paths)
        }
        let reachable: Int =
            PoolReachability.countReachableHosts(of: status.record.map { [$0] } ?? [])[link.id] ?? 0
        let permissions = PoolPermissions(paths)
        let granted: [String] = permissions.lines(for: link.pool)
        let hosts: String =
            "\(status.hostCount) \(status.hostCount == 1 ? "host" : "hosts"), \(reachable) reachable"
        var lines: [String] = [
            "linked to \(link.pool) (\(hosts))"
                + (granted.isEmpty ? "; no calls are allowed yet" : ", with these permissions:")
        ]
        lines += granted.map { "  " + $0 }
        if let advice = MeshNodeServiceUnit(paths).enableAtBoot() { lines.append(advice) }
        let warnings: [String] = status.problems.map {
            "mesh: \($0.description(for: link.pool)); \($0.fix(for: link.pool))"
        }
        return CommandOutput(
            text: isJSON
                ? "\(status.json(reachable: reachable, permissions))\n"
                : lines.map { Table.sanitized($0) + "\n" }.joined(),
            exitCode: status.isConnected ? 0 : 1,
            warning: warnings.map { Table.sanitized($0) + "\n" }.joined())
    }
}
