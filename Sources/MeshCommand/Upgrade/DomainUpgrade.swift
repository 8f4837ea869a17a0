// Upgrades the domain's hosts one at a time. If this host is among them, it goes first, so that a release that fails here
// normally reaches no other host.

import Agent
import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

final class DomainUpgrade {
    /// How long a host may be unresponsive while its node and its runner restart.
    private static let silenceMilliseconds = 120_000

    private let request: UpgradeStepRequest
    private let source: UpgradeSourceFiles
    private let paths: MeshPaths
    private let own: String
    private var hosts: [String] = []
    /// The socket for calling other hosts. It is opened before this host's executables are replaced, and used for the whole upgrade.
    private var socket: HostAgentSocketProvider?
    /// The hosts that need upgrading, with the release files that each needs.
    private var due: [(host: String, files: [ReleaseFile])] = []
    /// Messages about hosts that are skipped.
    private(set) var notes: [String] = []
    private var staying = 0
    private var plans: [JSON] = []
    private var done: [String] = []
    /// Whether to suppress progress output.
    var isQuiet = false

    var json: JSON {
        .object([
            "plans": .list(plans), "upgraded": .list(done.sorted().map(JSON.text)),
            "left_out": .list(notes.map(JSON.text)),
        ])
    }

    var isComplete: Bool { notes.isEmpty && staying == 0 }

    init(
        _ request: UpgradeStepRequest, from source: UpgradeSourceFiles, _ options: ViewOptions,
        _ paths: MeshPaths
    )
        throws
    {
        self.request = request
        self.source = source
        self.paths = paths
        own = ImageServerWorkload.localHostName(paths) ?? ownHostName()
        let members =
            options.local ? [] : ((try? NodeQueryConnection.hosts(paths)) ?? []).filter { !$0.isOwn }
        // Wait until the reachable hosts appear as alive, because a runner may have just restarted.
        _ = waitUntil(seconds: 10) {
            let heard = ((try? DomainHosts.connectIfRunning(paths)?.allHosts()) ?? []).filter(\.isAlive).map(
                \.hostStatus.host)
            return members.allSatisfy { !$0.isHere || heard.contains($0.name) }
        }
        let view = try DomainQuerySession(knowing: options.value, paths)
        if view.includesOwn { hosts = [own] }
        for host in members.map(\.name).sorted() where options.host.map({ $0.lowercased() == host }) ?? true {
            let known = view.known.first { $0.hostStatus.host == host }
            if known?.isAlive == false {
                notes.append(
                    "\(host) was skipped, because its runner is not responding; repeat this command "
                        + "once it is back")
            } else if known == nil, let domain = DomainHosts.connectIfRunning(paths),
                try HostStatusLookup.isDeclaredPermanentlyOff(host, domain)
            {
                notes.append(
                    "\(host) was skipped, because it is declared off; if it is back, run mesh hosts uncordon "
                        + "\(host), and repeat this command")
            } else if known?.hostStatus.details.instances == nil {
                notes.append(
                    "\(host) was skipped, because it cannot be upgraded remotely; install the new "
                        + "release there, and run mesh upgrade --local")
            } else {
                hosts.append(host)
            }
        }
        let others = hosts.filter { $0 != own }
        guard !others.isEmpty else { return }
        guard view.domain?.key?.certificate.contents.names.contains(.everything) == true else {
            throw CommandError(
                "this host has no operator key for */*, which is required to upgrade other hosts",
                fix: "run this command on a manager (mesh hosts), or upgrade only this host with --local")
        }
        socket = try HostAgentSocketProvider(calling: others, paths)
    }

    /// Prints each host's plan. An error from any host stops the upgrade before anything has changed.
    func planAndPrintUpgrades() throws {
        for host in hosts {
            var plan = JSON.null
            try CommandError.withHostPrefix(host) { try sendRequest(host, request) { plan = $0 } }
            try printProgress(host + ":")
            for line in plan["lines"].list { try printProgress("  " + (line.text ?? "")) }
            plans.append(plan.taggedWithHost(host))
            staying += plan["stays"].integer ?? 0
            guard plan["current"].bool != true else { continue }
            due.append((host, plan["files"].list.compactMap { $0.text.flatMap(ReleaseFile.init) }))
        }
    }

    func upgradeHosts() throws {
        guard !due.isEmpty else { return }
        try printProgress("")
        var leading: [String] = []
        do {
            for (host, files) in due {
                if try upgradeHost(host, files: files, includingLeaders: host == due.last?.host) > 0 {
                    leading.append(host)
                }
                done.append(host)
            }
            for host in leading {
                done.removeAll { $0 == host }
                _ = try upgradeHost(host, files: [], includingLeaders: true)
                done.append(host)
            }
        } catch {
            guard !done.isEmpty else { throw error }
            let failure = CommandError(error)
            throw CommandError(
                failure.what,
                fix:
                    "\(failure.fix.isEmpty ? "see mesh check" : failure.fix). The new release stays on \(done.joined(separator: ", ")): repeat "
                    + "this command to continue, or specify the previous release to roll back")
        }
        try printProgress("upgraded: \(done.sorted().joined(separator: ", "))")
    }

    /// Upgrades one host. Returns how many replicas on that host haven't been upgraded yet because they are the Raft leader of
    /// their state store.
    private func upgradeHost(_ host: String, files: [ReleaseFile], includingLeaders takesLeaders: Bool) throws
        -> Int
    {
        var request = request
        request.id = "\(WallTime.current())-\(getpid())"
        request.files = files
        request.takesLeaders = takesLeaders
        return try CommandError.withHostPrefix(host) {
            if !files.isEmpty { try sendRequest(host, request.replacingStep(with: .receive)) { _ in } }
            try sendRequest(host, request.replacingStep(with: .start)) { _ in }
            let end = try followUpgradeUntilDone(on: host, firstRequest: request.replacingStep(with: .follow))
            if let what = end["what"].text { throw CommandError(what, fix: end["fix"].text ?? "") }
            return end["leaders"].integer ?? 0
        }
    }

    /// Prints a host's upgrade progress until it finishes, and returns its final report.
    private func followUpgradeUntilDone(on host: String, firstRequest first: UpgradeStepRequest) throws
        -> JSON
    {
        var (request, heardAt) = (first, MonotonicTime.millisecondsExcludingSuspend())
        var end: JSON?
        while true {
            try? sendRequest(host, request) { report in
                heardAt = MonotonicTime.millisecondsExcludingSuspend()
                guard report != .null else { return }
                request.skip += 1
                if let line = report["line"].text { try? printProgress("\(host): \(line)") }
                if report["end"].bool == true { end = report }
            }
            if let end { return end }
            guard MonotonicTime.millisecondsExcludingSuspend() - heardAt < DomainUpgrade.silenceMilliseconds
            else {
                throw CommandError(
                    "the host stopped responding", fix: "run mesh upgrade --local --plan there")
            }
            usleep(200_000)
        }
    }

    private func sendRequest(
        _ host: String, _ request: UpgradeStepRequest, onReport take: (JSON) throws -> Void
    )
        throws
    {
        let pieces = source.chunkReader(of: request.files)
        guard host != own, let socket else {
            return try UpgradeRequestHandler(paths: paths).handleRequest(
                request, nextChunk: pieces, send: take)
        }
        _ = socket.launch.drainStandardError()
        let link = try AuthenticatedHostConnection(
            try socket.dial(host, milliseconds: 60_000, retries: true), to: host, paths)
        // Disable the liveness check, because heartbeats pause while a runner restarts.
        link.disablePeerHeartbeatCheck()
        try link.send(.query(HostToHostQuery(kind: .upgrade, details: request.json).encoded))
        var unsent = request.step == .receive ? request.files.count : 0
        while unsent > 0 {
            let piece = try pieces()
            try link.send(.bytes(piece))
            if piece.isEmpty { unsent -= 1 }
        }
        while case .bytes(let bytes) = try link.receiveResponse(within: request.step == .follow ? 20 : 120) {
            try take(JSON(parsing: bytes) ?? .null)
        }
    }

    private func printProgress(_ line: String) throws {
        if !isQuiet { try StandardOutput.write(Array((Table.sanitized(line) + "\n").utf8)) }
    }
}
