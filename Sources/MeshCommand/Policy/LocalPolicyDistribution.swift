// Distributes a signed policy on this host, to the node and from there to every sidecar, and tracks the progress.

import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct LocalPolicyDistribution {
    struct SidecarProgress {
        let workload: String
        let instance: String
        /// Whether the instance's sidecar reports the new policy version, or a later one.
        let isDone: Bool
        let problem: String
    }

    let policy: SignedPolicy
    private(set) var places: [SidecarProgress] = []
    /// The number of flows that the policy closed. A flow with both ends on this host counts once, provided that the sidecars
    /// list its id.
    private(set) var flowsCut = 0
    /// The time from sending the policy to the node until the last sidecar reported the new version, or until the timeout.
    private(set) var milliseconds = 0
    /// Whether no node is running, so that the policy is stored on disk until the next node starts.
    private(set) var waitsOnDisk = false

    /// The path of the policy file if the node couldn't write it, or nil if the policy is on disk.
    private var unwritten: String?

    /// Sends the policy to the node, and waits up to `seconds` until every local sidecar enforces it.
    init(_ policy: SignedPolicy, _ paths: MeshPaths, within seconds: Int) throws {
        self.policy = policy
        let start = MonotonicTime.millisecondsExcludingSuspend()
        waitsOnDisk = try !NodePolicyUploader.send(policy, paths)
        // Check that the policy is on disk. A node writes a policy before confirming it, so a missing policy means that the write
        // failed.
        if try !StoredPolicyReader.allPolicies(paths).contains(where: {
            $0.head == policy.head || $0.head.epoch > policy.head.epoch
        }) {
            unwritten = paths.policyFile
        }
        while true {
            let instances = try Instance.allRunning(in: paths)
            places = instances.map { progress($0) }
            milliseconds = MonotonicTime.millisecondsExcludingSuspend() - start
            if places.allSatisfy(\.isDone) || milliseconds >= seconds * 1000 {
                flowsCut = LocalPolicyDistribution.countClosedFlows(of: instances, byPolicy: policy.head)
                return
            }
            usleep(5_000)
        }
    }

    private func progress(_ instance: Instance) -> SidecarProgress {
        let head = instance.policyHead
        let problem =
            if case .failure(let failure) = instance.status {
                "its sidecar \(failure.description)"
            } else if let head {
                "it reports the policy version \(head)"
            } else {
                "it reports no policy version"
            }
        let isDone = head.map { $0 == policy.head || $0.epoch > policy.head.epoch } ?? false
        return SidecarProgress(
            workload: instance.workload, instance: instance.id, isDone: isDone,
            problem: isDone ? "" : problem)
    }

    /// Counts the connections that the policy closed. Sidecars list closed connections by id, so a listed connection counts once
    /// even if both ends are on this host. Connections that a sidecar has counted but not listed are added to the total.
    private static func countClosedFlows(of instances: [Instance], byPolicy head: PolicyEpochAndHash) -> Int {
        var ids: Set<String> = []
        var others = 0
        for change in instances.map({ $0.report["policy"]["change"] })
        where change["hash"].text == head.hash.hex {
            let told = change["cut"].list.compactMap(\.text)
            ids.formUnion(told)
            others += max(0, (change["flows_cut"].integer ?? 0) - told.count)
        }
        return ids.count + others
    }

    var isDone: Bool { places.allSatisfy(\.isDone) }

    /// A warning for a command that blocks something, or an empty string if the policy is enforced.
    var auditWarning: String {
        policy.document.mode == .enforce
            ? ""
            : "mesh: the policy has mode: audit, so this domain's sidecars only record what they would block; apply mode: enforce\n"
    }

    /// Throws if the node couldn't write the policy.
    func requireStored() throws(CommandError) {
        guard let unwritten else { return }
        throw CommandError(
            "the change is in force, but \(unwritten) can't be written, so a restart of this host may lose it",
            fix: "free disk space, and then check the result")
    }

    /// Returns the command's output about the rollout.
    ///
    /// - Parameter what: a description of the change, which starts the first line.
    func makeCommandOutput(changeDescription what: String, notes: [String] = [], json isJSON: Bool)
        -> CommandOutput
    {
        let exitCode: Int32 = isDone && unwritten == nil ? 0 : 1
        let lost = unwritten.map {
            "mesh: cannot write \($0), so a restart of this host may lose the change; free disk space\n"
        }
        if isJSON { return CommandOutput(text: "\(json)\n", exitCode: exitCode, warning: lost ?? "") }
        var lines = ["\(what) (policy epoch \(policy.head.epoch), hash \(policy.head.hash.prefix(8).hex))"]
        if waitsOnDisk {
            lines.append("mesh-node isn't running on this host; the policy takes effect when it starts")
        } else {
            let done = places.count(where: \.isDone)
            lines.append(
                "\(done) of \(places.count) sidecars on this host applied the policy within \(milliseconds) ms; "
                    + "\(flowsCut) \(flowsCut == 1 ? "connection was" : "connections were") closed")
        }
        lines += notes
        let missing = places.filter { !$0.isDone }.map { place in
            "mesh: \(place.workload) (\(place.instance.prefix(8))) doesn't enforce the policy yet: "
                + "\(place.problem); see its sidecar.log\n"
        }
        return CommandOutput(
            text: lines.map { Table.sanitized($0) + "\n" }.joined(), exitCode: exitCode,
            warning: missing.joined() + (lost ?? ""))
    }

    private var json: JSON {
        .object([
            "epoch": .number("\(policy.head.epoch)"), "hash": .text(policy.head.hash.hex),
            "node": .bool(!waitsOnDisk), "flows_cut": .number(flowsCut),
            "milliseconds": .number(milliseconds),
            "sidecars": .list(
                places.map {
                    .object([
                        "workload": .text($0.workload), "instance": .text($0.instance),
                        "done": .bool($0.isDone), "problem": $0.isDone ? .null : .text($0.problem),
                    ])
                }),
        ])
    }
}
