// Transfers archives of project files between hosts.
//
// Theory of operation
//
// A host may read an archive if it has access to the deployment orders that use the archive. The archive of a mounted directory
// goes to hosts that may run or operate one of the workloads that mount it. The archive of the files given to `mesh apply` goes
// to hosts that may operate all the workloads in those files.
//
// `mesh apply` pushes new archives, and a host's agent fetches any that it missed. Signed deployment orders refer to archives by
// digest, so no host can forge an archive.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct ProjectArchiveTransfer {
    private static let connectMilliseconds = 8_000
    private static let answerSeconds = 120
    private let paths: MeshPaths
    private let store: ProjectFileArchiveStore

    package init(_ paths: MeshPaths) {
        self.paths = paths
        store = ProjectFileArchiveStore(paths)
    }

    /// Returns the other reachable hosts whose release supports project files.
    private func eligibleHosts() throws -> [HostStatus] {
        guard let domain = DomainHosts.connectIfDomainStateReceived(paths),
            let own = ImageServerWorkload.localHostName(paths)
        else {
            return []
        }
        return try domain.allHosts().filter(\.isAlive).map(\.hostStatus).filter {
            $0.host != own && $0.details.lineages != nil
        }
    }

    private func connect(to host: String, using socket: HostAgentSocketProvider) throws
        -> AuthenticatedHostConnection
    {
        try AuthenticatedHostConnection(
            try socket.dial(host, milliseconds: ProjectArchiveTransfer.connectMilliseconds, retries: true),
            to: host,
            paths)
    }

    /// Returns the archive if this host has it and `peer` may read it.
    ///
    /// - Parameter workloads: the workloads that mount the archived directory. Used only if the archive holds a mounted directory.
    private func archiveBytesIfPeerMayRead(
        digest: String, peer: AuthenticatedHost, mountedBy workloads: @autoclosure () -> [String]
    ) -> [UInt8]? {
        guard let bytes = store.readVerifiedArchiveBytes(digest: digest),
            let archive = try? FileArchive(canonical: bytes)
        else {
            return nil
        }
        let mayRead: Bool =
            archive.source.map { peer.mayOperateAll($0.workloads) }
            ?? workloads().contains { peer.mayRunAll([$0]) || peer.mayOperateAll([$0]) }
        return mayRead ? bytes : nil
    }

    // MARK: Serving and fetching archives

    /// Handles a request for, or an offer of, project files. Returns nil for any other request.
    package func handleArchiveRequest(_ request: HostMessage, over link: AuthenticatedHostConnection) throws
        -> HostMessage?
    {
        switch request {
        case .projectFiles(let digest):
            let users = {
                store.specs.filter { $0.projectDirectories.contains { $0.digest == digest } }.map(
                    \.workload.description)
            }
            guard let bytes = archiveBytesIfPeerMayRead(digest: digest, peer: link.peer, mountedBy: users())
            else {
                return .done
            }
            return .bytes(bytes)
        case .offerFiles(let digest, let workloads):
            guard link.peer.mayOperateAll(workloads) else {
                throw CommandError(
                    "\(link.peer.host) has no operator key for these files", fix: "see mesh hosts")
            }
            if let bytes = store.readVerifiedArchiveBytes(digest: digest) {
                try store.store(bytes, as: digest)
            } else {
                try link.send(.more)
                try store.store(
                    try link.receiveBytesResponse(within: ProjectArchiveTransfer.answerSeconds), as: digest)
            }
            return .done
        default: return nil
        }
    }

    /// Fetches the missing archives of all deployment orders. Skips the applied files of workloads that this host may not deploy.
    package func fetchMissingArchives() throws {
        let standing = Set(DeploymentOrderDiskReader.specs(in: paths).values.flatMap(\.archiveDigests))
        let specs: [WorkloadSpec] = store.specs
        let domain: DomainHosts? = DomainHosts.connectIfDomainStateReceived(paths)
        let foreign = Set(
            specs.filter { domain?.mayDeployWorkload($0.workload) != true }.compactMap(
                \.appliedSource?.digest))
        let missing: Set<String> = try fetchArchives(
            Set(specs.flatMap(\.archiveDigests)).subtracting(foreign))
        // Fail only if a current deployment needs a missing archive. Nothing waits for the archives of previous deployments.
        guard let digest = missing.intersection(standing).min() else { return }
        throw CommandError(
            "no reachable host provided the project files \(digest.prefix(12))",
            fix: "apply its project again")
    }

    /// Fetches the archives from other hosts, and returns the digests that no host provided.
    package func fetchArchives(_ digests: Set<String>) throws -> Set<String> {
        var missing: Set<String> = digests.filter { !store.hasArchive(withDigest: $0) }
        let hosts: [String] = missing.isEmpty ? [] : try eligibleHosts().map(\.host)
        guard !hosts.isEmpty else { return missing }
        let socket = try HostAgentSocketProvider(calling: hosts, paths)
        for host in hosts where !missing.isEmpty {
            guard let link = try? connect(to: host, using: socket) else { continue }
            for digest in missing {
                guard (try? link.send(.projectFiles(digest: digest))) != nil,
                    let answer = try? link.receiveResponse(within: ProjectArchiveTransfer.answerSeconds)
                else { break }
                guard case .bytes(let bytes) = answer, FileArchive.digest(of: bytes) == digest else {
                    continue
                }
                try store.store(bytes, as: digest)
                missing.remove(digest)
            }
        }
        return missing
    }

    // MARK: Pushing archives for `mesh apply`

    /// Sends archives of project files to the hosts that are authorized to have them.
    ///
    /// - Parameters:
    ///   - archives: maps each archive's digest to the workloads that use the archive.
    ///   - isForManagers: whether to try only hosts that may operate all these workloads, and stop after the first success.
    /// - Returns: an error message for each failed transfer, or no messages if `isForManagers` is set and one transfer succeeded.
    package func pushArchivesToAuthorizedHosts(
        _ archives: [String: [WorkloadName]], toOneManagerOnly isForManagers: Bool
    )
        -> [String]
    {
        do {
            let names: [WorkloadName] = archives.values.flatMap { $0 }
            let hosts: [String] =
                archives.isEmpty
                ? []
                : try eligibleHosts().filter { !isForManagers || names.allSatisfy($0.details.hasOperatorKey) }
                    .map(
                        \.host)
            guard !hosts.isEmpty else { return [] }
            let socket = try HostAgentSocketProvider(calling: hosts, paths)
            var failures: [String] = []
            for host in hosts {
                do { try pushArchives(archives, over: try connect(to: host, using: socket)) } catch {
                    failures.append("\(host): \(CommandError(error).what)")
                    continue
                }
                if isForManagers { return [] }
            }
            return failures
        } catch { return [CommandError(error).what] }
    }

    private func pushArchives(_ archives: [String: [WorkloadName]], over link: AuthenticatedHostConnection)
        throws
    {
        for (digest, names) in archives {
            let workloads: [String] = names.map(\.description)
            guard let bytes = archiveBytesIfPeerMayRead(digest: digest, peer: link.peer, mountedBy: workloads)
            else {
                continue
            }
            try link.send(.offerFiles(digest: digest, workloads: workloads))
            guard try link.receiveResponse(within: ProjectArchiveTransfer.answerSeconds) == .more else {
                continue
            }
            try link.send(.bytes(bytes))
            _ = try link.receiveResponse(within: ProjectArchiveTransfer.answerSeconds)
        }
    }
}
