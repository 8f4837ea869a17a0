// A sidecar, and its replacement by the executable that is installed now. Its launcher starts the next one.

import Glibc
import HostClient
import HostSupport
import Primitives
import SystemIO
import Workloads

struct RunningSidecar {
    let instance: Instance
    let process: pid_t
    /// Other instances can serve its callers.
    let hasOthers: Bool
    /// The answer to `GET /replace`; nil from an earlier release, which can only be killed.
    private let facts: JSON?
    private let launcher: pid_t
    /// The launcher's children, before the replacement.
    private let children: Set<pid_t>

    /// The time for a strong replica to catch up, and for a former release to come back.
    static let recoverySeconds = 60
    /// The timeout for an answer, in milliseconds. A busy sidecar mustn't be taken for a silent one.
    static let timeout = 15_000

    init(_ instance: Instance, process: pid_t, hasOthers: Bool) {
        self.instance = instance
        self.process = process
        self.hasOthers = hasOthers && instance.configuration?.isServer == true
        facts = RunningSidecar.get("/replace", of: instance)
        launcher = instance.report["launcher_pid"].integer.flatMap(pid_t.init(exactly:)) ?? 0
        children = RunningSidecar.children(of: launcher)
    }

    var name: String { "\(instance.workload) (\(instance.label))" }
    var leads: Bool { facts?["role"].text == "leader" }
    private var handsOver: Bool { facts?["hands_over"].bool == true }

    /// Gateways are replaced after the workloads that they call, and leaders last.
    var rank: Int { leads ? 2 : handsOver ? 1 : 0 }

    /// Nil unless it is a success.
    private static func ask(_ question: AdminQuery, of instance: Instance) -> AdminAnswer? {
        let answer = try? AdminClient.ask([(instance.socket, question)], timeout: timeout)[0].get()
        return answer?.isOK == true ? answer : nil
    }

    private static func get(_ path: String, of instance: Instance) -> JSON? {
        ask(.get(path), of: instance)?.json
    }

    private func post(_ path: String, _ body: String) -> Bool {
        RunningSidecar.ask(.post(path, Array(body.utf8)), of: instance) != nil
    }

    private static func children(of process: pid_t) -> Set<pid_t> {
        let list = (try? FileContent.read("/proc/\(process)/task/\(process)/children", atMost: 1 << 16)) ?? []
        return Set(String(decoding: list, as: UTF8.self).split(separator: " ").compactMap { pid_t($0) })
    }

    // MARK: Expected disruption

    private var connections: (all: Int, inbound: Int) {
        let flows = (RunningSidecar.get("/flows", of: instance)?["flows"].list ?? []).filter {
            $0["protocol"].text != "udp"
        }
        return (flows.count, flows.count { $0["direction"].text == "inbound" })
    }

    func forecast(_ waitSeconds: Int) -> String {
        let open = connections.all
        let counted = "\(open) open connection\(open == 1 ? "" : "s")"
        guard !handsOver else { return "the old gateway keeps serving its \(counted)" }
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
        if leads { parts.append("is upgraded last, as the state leader") }
        return parts.joined(separator: "; ")
    }

    // MARK: The replacement

    /// - Returns: false where the workload has ended meanwhile.
    func replace(waitSeconds: Int, readySeconds: Int) throws(CommandError) -> Bool {
        let wait = hasOthers ? waitSeconds : 0
        // The sidecar's role and readiness may have changed while others were replaced.
        let before = facts.flatMap { _ in RunningSidecar.get("/replace", of: instance) }
        let known = peers
        if facts == nil, wait > 0, post("/readiness", "unready") {
            _ = waitUntil(seconds: wait) { connections.inbound == 0 }
        }
        if facts != nil { _ = post("/replace", "\(wait)") }
        if !waitUntil(seconds: facts == nil ? 0 : wait + 10, { hasMadeWay }) {
            if Installation.directory(of: process) != nil { kill(process, SIGKILL) }
            _ = waitUntil(seconds: 10) { hasMadeWay }
        }
        guard waitUntil(seconds: readySeconds, { hasEnded || isBack }) else {
            throw trouble("isn't ready after \(readySeconds) s")
        }
        if before?["withheld"].bool == true { _ = post("/readiness", "unready") }
        // Only a caller with a session hears that its callee leaves, and waits for it. A peer may have ended, though.
        _ = waitUntil(seconds: max(1, readySeconds / 3)) { hasEnded || peers.isSuperset(of: known) }
        // The next replica may go only once this one counts again.
        if instance.configuration?.consistency == .strong {
            let wasVoting = ["leader", "follower"].contains(before?["role"].text)
            let seconds = wasVoting ? RunningSidecar.recoverySeconds : readySeconds
            if !waitUntil(seconds: seconds, { hasEnded || hasCaughtUp(asVoter: wasVoting) }), wasVoting {
                throw trouble("hasn't caught up with its state after \(seconds) s")
            }
        }
        return !hasEnded
    }

    /// Once the former executable is back: a sidecar that hangs in its start has to end before that one can begin.
    func revive() -> Bool {
        guard !hasEnded, !isBack else { return true }
        for child in RunningSidecar.children(of: launcher).subtracting(children) { kill(child, SIGKILL) }
        return waitUntil(seconds: RunningSidecar.recoverySeconds) { hasEnded || isBack }
    }

    private var hasEnded: Bool {
        FileStatus(instance.directory) == nil || launcher <= 1 || kill(launcher, 0) != 0
    }

    private var hasMadeWay: Bool {
        switch AdminClient.ask(instance.socket, .get("/status")) {
        case .success(let answer): answer.json?["sidecar_pid"].integer != Int(process)
        case .failure(let failure): failure == .gone
        }
    }

    private var isBack: Bool {
        let status = try? AdminClient.ask(instance.socket, .get("/status")).get().json
        return status?["ready"].bool == true && status?["sidecar_pid"].integer != Int(process)
    }

    /// The identities with which it has a session.
    private var peers: Set<String> {
        let all = RunningSidecar.get("/status", of: instance)?["peers"].list ?? []
        return Set(all.filter { $0["state"].text == "connected" }.compactMap { $0["identity"].text })
    }

    /// An earlier release doesn't tell.
    private func hasCaughtUp(asVoter: Bool) -> Bool {
        guard case .success(let answer) = AdminClient.ask(instance.socket, .get("/replace")) else {
            return false
        }
        let role = answer.json?["role"].text
        return !answer.isOK || role != "waiting" && !(asVoter && role == "learner")
    }

    private func trouble(_ text: String) -> CommandError {
        CommandError(
            "the new sidecar of \(name) \(text)", fix: "see \(instance.directory)/\(MeshPaths.sidecarLogName)"
        )
    }
}

/// False where the time has passed first.
package func waitUntil(seconds: Int, _ isSo: () -> Bool) -> Bool {
    let deadline = MonotonicTime.awakeMilliseconds() + seconds * 1_000
    while !isSo() {
        guard MonotonicTime.awakeMilliseconds() < deadline else { return false }
        usleep(20_000)
    }
    return true
}
