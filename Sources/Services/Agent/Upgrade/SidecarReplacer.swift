// A running sidecar, and the steps to replace it with the newly installed executable. Its launcher starts the new sidecar.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct SidecarReplacer {
    let instance: Instance
    let process: pid_t
    /// Whether the workload is a server and has other instances, which can serve callers while this sidecar is replaced.
    let hasOthers: Bool
    /// The sidecar's response to `GET /replace`. Nil if the request failed, as it does for a sidecar of an earlier release. The
    /// sidecar is then replaced by killing it.
    private let facts: JSON?
    private let launcher: pid_t
    /// The launcher's children, before the replacement.
    private let children: Set<pid_t>

    /// The time allowed for a replica of strongly consistent state to catch up, and for the previous release to start again after
    /// a rollback.
    static let recoverySeconds = 60
    /// The timeout for a sidecar's response, in milliseconds. It is long so that a busy sidecar isn't mistaken for an unresponsive one.
    static let timeout = 15_000

    init(_ instance: Instance, process: pid_t, hasOthers: Bool) {
        self.instance = instance
        self.process = process
        self.hasOthers = hasOthers && instance.configuration?.isServer == true
        facts = SidecarReplacer.fetchJSON(at: "/replace", from: instance)
        launcher = instance.report["launcher_pid"].integer.flatMap(pid_t.init(exactly:)) ?? 0
        children = SidecarReplacer.childProcesses(of: launcher)
    }

    var name: String { "\(instance.workload) (\(instance.label))" }
    var isStateLeader: Bool { facts?["role"].text == "leader" }
    private var handsOverListeners: Bool { facts?["hands_over"].bool == true }

    /// The sort key for replacing sidecars. Ordinary sidecars come first, then the gateways that pass outside clients to them,
    /// and last the leaders of replicated state stores.
    var replacementOrder: Int { isStateLeader ? 2 : handsOverListeners ? 1 : 0 }

    /// Sends a request to the sidecar. Returns nil unless the response has a success status.
    private static func sendAdminRequest(_ question: AdminHTTPRequest, to instance: Instance)
        -> SidecarAdminResponse?
    {
        let answer = try? AdminClient.send([(instance.socket, question)], timeout: timeout)[0].get()
        return answer?.isOK == true ? answer : nil
    }

    private static func fetchJSON(at path: String, from instance: Instance) -> JSON? {
        sendAdminRequest(.get(path), to: instance)?.json
    }

    private func postToSidecar(path: String, body: String) -> Bool {
        SidecarReplacer.sendAdminRequest(.post(path, Array(body.utf8)), to: instance) != nil
    }

    private static func childProcesses(of process: pid_t) -> Set<pid_t> {
        let list = (try? FileContent.read("/proc/\(process)/task/\(process)/children", atMost: 1 << 16)) ?? []
        return Set(String(decoding: list, as: UTF8.self).split(separator: " ").compactMap { pid_t($0) })
    }

    // MARK: Expected disruption

    private var connections: (all: Int, inbound: Int) {
        let flows = (SidecarReplacer.fetchJSON(at: "/flows", from: instance)?["flows"].list ?? []).filter {
            $0["protocol"].text != "udp"
        }
        return (flows.count, flows.count { $0["direction"].text == "inbound" })
    }

    func expectedDisruption(waitSeconds: Int) -> String {
        let open = connections.all
        let counted = "\(open) open connection\(open == 1 ? "" : "s")"
        guard !handsOverListeners else { return "the old gateway keeps serving its \(counted)" }
        var parts: [String] = []
        if hasOthers, waitSeconds > 0 {
            parts.append("leaves load balancing and waits up to \(waitSeconds) s for its callers")
        }
        parts.append("resets \(parts.isEmpty ? "" : "at most ")\(counted)")
        if instance.configuration?.hasState == true { parts[parts.count - 1] += ", and those to state.mesh" }
        if facts?["keeps_listeners"].bool != true {
            parts.append(
                "may briefly refuse its program's connections, because an earlier release started it")
        }
        if isStateLeader { parts.append("is upgraded last, as the state leader") }
        return parts.joined(separator: "; ")
    }

    // MARK: Replacing the sidecar

    /// Replaces the sidecar, and waits until the new one is ready.
    ///
    /// - Returns: false if the workload has exited meanwhile.
    func replaceAndWaitUntilReady(drainSeconds waitSeconds: Int, readySeconds: Int) throws(CommandError)
        -> Bool
    {
        let wait = hasOthers ? waitSeconds : 0
        // Query again, because the sidecar's role and readiness may have changed while other sidecars were replaced.
        let before = facts.flatMap { _ in SidecarReplacer.fetchJSON(at: "/replace", from: instance) }
        let known = peers
        if facts == nil, wait > 0, postToSidecar(path: "/readiness", body: "unready") {
            _ = waitUntil(seconds: wait) { connections.inbound == 0 }
        }
        if facts != nil { _ = postToSidecar(path: "/replace", body: "\(wait)") }
        if !waitUntil(seconds: facts == nil ? 0 : wait + 10, { hasOldSidecarExited }) {
            if InstalledRelease.executableDirectory(of: process) != nil { kill(process, SIGKILL) }
            _ = waitUntil(seconds: 10) { hasOldSidecarExited }
        }
        guard waitUntil(seconds: readySeconds, { hasWorkloadExited || isNewSidecarReady }) else {
            throw replacementError("isn't ready after \(readySeconds) s")
        }
        if before?["withheld"].bool == true { _ = postToSidecar(path: "/readiness", body: "unready") }
        // Wait until the new sidecar has reconnected to the old sidecar's peers. If a peer's sidecar is replaced later, only the
        // callers connected to that peer learn of the replacement and wait for it. Limit the wait, because a peer may have
        // exited.
        _ = waitUntil(seconds: max(1, readySeconds / 3)) { hasWorkloadExited || peers.isSuperset(of: known) }
        // Wait until the sidecar's replica of the strongly consistent store has caught up, before the next replica is replaced. A
        // timeout is an error only if the replica was a voter.
        if instance.configuration?.consistency == .strong {
            let wasVoting = ["leader", "follower"].contains(before?["role"].text)
            let seconds = wasVoting ? SidecarReplacer.recoverySeconds : readySeconds
            if !waitUntil(
                seconds: seconds, { hasWorkloadExited || hasStateReplicaCaughtUp(asVoter: wasVoting) }),
                wasVoting
            {
                throw replacementError("hasn't caught up with its state after \(seconds) s")
            }
        }
        return !hasWorkloadExited
    }

    /// Ensures that the workload has a ready sidecar after a rollback has restored the previous executable. A new sidecar that
    /// hangs at startup is killed first. Returns false on timeout.
    func restartAfterRollback() -> Bool {
        guard !hasWorkloadExited, !isNewSidecarReady else { return true }
        for child in SidecarReplacer.childProcesses(of: launcher).subtracting(children) {
            kill(child, SIGKILL)
        }
        return waitUntil(seconds: SidecarReplacer.recoverySeconds) {
            hasWorkloadExited || isNewSidecarReady
        }
    }

    private var hasWorkloadExited: Bool {
        FileStatus(instance.directory) == nil || launcher <= 1 || kill(launcher, 0) != 0
    }

    private var hasOldSidecarExited: Bool {
        switch AdminClient.send(instance.socket, .get("/status")) {
        case .success(let answer): answer.json?["sidecar_pid"].integer != Int(process)
        case .failure(let failure): failure == .gone
        }
    }

    private var isNewSidecarReady: Bool {
        let status = try? AdminClient.send(instance.socket, .get("/status")).get().json
        return status?["ready"].bool == true && status?["sidecar_pid"].integer != Int(process)
    }

    /// The identities with which the sidecar has a connected session.
    private var peers: Set<String> {
        let all = SidecarReplacer.fetchJSON(at: "/status", from: instance)?["peers"].list ?? []
        return Set(all.filter { $0["state"].text == "connected" }.compactMap(\.peerIdentityText))
    }

    /// Returns whether the sidecar's state replica has caught up. This is assumed for an earlier release, which doesn't report it.
    private func hasStateReplicaCaughtUp(asVoter: Bool) -> Bool {
        guard case .success(let answer) = AdminClient.send(instance.socket, .get("/replace")) else {
            return false
        }
        let role = answer.json?["role"].text
        return !answer.isOK || role != "waiting" && !(asVoter && role == "learner")
    }

    private func replacementError(_ text: String) -> CommandError {
        CommandError(
            "the new sidecar of \(name) \(text)", fix: "see \(instance.directory)/\(MeshPaths.sidecarLogName)"
        )
    }
}

/// Polls until `isSo` returns true. Returns false on timeout.
package func waitUntil(seconds: Int, _ isSo: () -> Bool) -> Bool {
    let deadline = MonotonicTime.millisecondsExcludingSuspend() + seconds * 1_000
    while !isSo() {
        guard MonotonicTime.millisecondsExcludingSuspend() < deadline else { return false }
        usleep(20_000)
    }
    return true
}
