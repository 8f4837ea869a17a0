// Archives of project files on their way between hosts.
//
// Theory of operation
//
//   An archive has the readers of an order. A directory's goes to hosts that may run or operate one of its workloads, and the
//   applied files to those that may operate all of theirs. `mesh apply` offers new archives, and an agent asks for those that it has
//   missed. A signed order names each by its digest, so no host can pass other files off.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import Workloads

package struct ProjectTransfer {
    private static let connectMilliseconds = 8_000
    private static let answerSeconds = 120
    private let paths: MeshPaths
    private let store: ProjectStore

    package init(_ paths: MeshPaths) {
        self.paths = paths
        store = ProjectStore(paths)
    }

    /// The other hosts that answer, and whose release keeps project files.
    private func others() throws -> [HostStatus] {
        guard let domain = DomainHosts.ofVolumes(paths), let own = ImageHost.ownName(paths) else { return [] }
        return try domain.all().filter(\.isAlive).map(\.hostStatus).filter {
            $0.host != own && $0.details.lineages != nil
        }
    }

    private func link(to host: String, by socket: HostSocket) throws -> HostLink {
        try HostLink(
            try socket.dial(host, milliseconds: ProjectTransfer.connectMilliseconds, insists: true), to: host,
            paths)
    }

    /// - Parameter workloads: those that mount it, if it is a directory's archive.
    private func bytes(
        of digest: String, for peer: HostPeer, mountedBy workloads: @autoclosure () -> [String]
    ) -> [UInt8]? {
        guard let bytes = store.bytes(of: digest), let archive = try? FileArchive(canonical: bytes) else {
            return nil
        }
        let mayRead: Bool =
            archive.source.map { peer.mayOperate($0.workloads) }
            ?? workloads().contains { peer.mayRun([$0]) || peer.mayOperate([$0]) }
        return mayRead ? bytes : nil
    }

    // MARK: The agent

    /// Nil for a request about another subject.
    package func answer(_ request: HostMessage, over link: HostLink) throws -> HostMessage? {
        switch request {
        case .projectFiles(let digest):
            let users = {
                store.specs.filter { $0.projectDirectories.contains { $0.digest == digest } }.map(
                    \.workload.description)
            }
            guard let bytes = bytes(of: digest, for: link.peer, mountedBy: users()) else { return .done }
            return .bytes(bytes)
        case .offerFiles(let digest, let workloads):
            guard link.peer.mayOperate(workloads) else {
                throw CommandError(
                    "\(link.peer.host) has no operator key for these files", fix: "see mesh hosts")
            }
            if let bytes = store.bytes(of: digest) {
                try store.keep(bytes, as: digest)
            } else {
                try link.send(.more)
                try store.keep(try link.answerBytes(within: ProjectTransfer.answerSeconds), as: digest)
            }
            return .done
        default: return nil
        }
    }

    /// Fetches the archives of all orders, as far as this host may have them.
    package func fetchMissing() throws {
        let standing = Set(StoredOrders.specs(in: paths).values.flatMap(\.archives))
        let specs: [WorkloadSpec] = store.specs
        let domain: DomainHosts? = DomainHosts.ofVolumes(paths)
        let foreign = Set(
            specs.filter { domain?.mayOperate($0.workload) != true }.compactMap(\.appliedSource?.digest))
        let missing: Set<String> = try fetch(Set(specs.flatMap(\.archives)).subtracting(foreign))
        // Nothing waits for the files of a former order.
        guard let digest = missing.intersection(standing).min() else { return }
        throw CommandError(
            "no reachable host provided the project files \(digest.prefix(12))",
            fix: "apply its project again")
    }

    /// - Returns: the digests that no host has given.
    package func fetch(_ digests: Set<String>) throws -> Set<String> {
        var missing: Set<String> = digests.filter { !store.has($0) }
        let hosts: [String] = missing.isEmpty ? [] : try others().map(\.host)
        guard !hosts.isEmpty else { return missing }
        let socket = try HostSocket(calling: hosts, paths)
        for host in hosts where !missing.isEmpty {
            guard let link = try? link(to: host, by: socket) else { continue }
            for digest in missing {
                guard (try? link.send(.projectFiles(digest: digest))) != nil,
                    let answer = try? link.answer(within: ProjectTransfer.answerSeconds)
                else { break }
                guard case .bytes(let bytes) = answer, FileArchive.digest(of: bytes) == digest else {
                    continue
                }
                try store.keep(bytes, as: digest)
                missing.remove(digest)
            }
        }
        return missing
    }

    // MARK: mesh apply

    /// Gives archives to the hosts that may have them.
    ///
    /// - Parameters:
    ///   - archives: the workloads of each digest.
    ///   - isForManagers: the first host that operates all the workloads is enough.
    /// - Returns: why hosts that should have them don't.
    package func offer(_ archives: [String: [WorkloadName]], isForManagers: Bool) -> [String] {
        do {
            let names: [WorkloadName] = archives.values.flatMap { $0 }
            let hosts: [String] =
                archives.isEmpty
                ? []
                : try others().filter { !isForManagers || names.allSatisfy($0.details.mayOperate) }.map(
                    \.host)
            guard !hosts.isEmpty else { return [] }
            let socket = try HostSocket(calling: hosts, paths)
            var failures: [String] = []
            for host in hosts {
                do { try offer(archives, over: try link(to: host, by: socket)) } catch {
                    failures.append("\(host): \(CommandError(error).what)")
                    continue
                }
                if isForManagers { return [] }
            }
            return failures
        } catch { return [CommandError(error).what] }
    }

    private func offer(_ archives: [String: [WorkloadName]], over link: HostLink) throws {
        for (digest, names) in archives {
            let workloads: [String] = names.map(\.description)
            guard let bytes = bytes(of: digest, for: link.peer, mountedBy: workloads) else { continue }
            try link.send(.offerFiles(digest: digest, workloads: workloads))
            guard try link.answer(within: ProjectTransfer.answerSeconds) == .more else { continue }
            try link.send(.bytes(bytes))
            _ = try link.answer(within: ProjectTransfer.answerSeconds)
        }
    }
}
