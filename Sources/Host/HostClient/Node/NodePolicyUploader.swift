// Sends policies to this host's node. The uploader announces a policy's head (its version identifier), and the node then requests
// the parts of the policy that it lacks.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

package struct NodePolicyUploader: ~Copyable {
    private let client: NodeQueryConnection

    /// Connects to the node. Fails if no node is running.
    package init?(_ paths: MeshPaths) throws(CommandError) {
        guard let client = try NodeQueryConnection(paths) else { return nil }
        self.client = client
    }

    /// Sends a policy to the node or, if none is running, writes it to disk for the next node.
    ///
    /// - Returns: whether a running node has the policy.
    package static func send(_ policy: SignedPolicy, _ paths: MeshPaths) throws(CommandError) -> Bool {
        if let link = try NodePolicyUploader(paths) {
            try link.upload(policy)
            return true
        }
        try KeyFiles.makeDirectory(paths.policyDirectory)
        try KeyFiles.writeAtomically(paths.policyFile, policy.encoded)
        // Try to connect again, because a node that started meanwhile may have read the previous policy from disk.
        guard let link = try NodePolicyUploader(paths) else { return false }
        try link.upload(policy)
        return true
    }

    /// Announces the policy's head (its version identifier), and sends the parts that the node requests. Returns once the node
    /// announces the same head.
    private func upload(_ policy: SignedPolicy) throws(CommandError) {
        client.send(.policy(.request(policy.head, offset: 0)))
        client.send(.policy(.head(policy.head)))
        let deadline = MonotonicTime.millisecondsExcludingSuspend() + 30_000
        while MonotonicTime.millisecondsExcludingSuspend() < deadline {
            switch client.receive(within: 10) {
            case .message(.policy(.head(policy.head))): return
            case .message(.policy(.head(let head))) where head.epoch > policy.head.epoch:
                throw CommandError(
                    "the node already has a newer policy, \(head)", fix: "review that policy and try again")
            case .message(.policy(.request(policy.head, let offset))):
                sendParts(of: policy, from: Int(offset))
            case .message(.refused(let reason)):
                throw CommandError("the node rejected the policy: \(reason)", fix: "nothing has changed")
            // Skip unrelated messages from the node.
            case .message: continue
            case .end, .silence, .malformed:
                throw CommandError(
                    "cannot send the policy: the node is not responding", fix: "see mesh node status")
            }
        }
        throw CommandError(
            "timed out after 30 s waiting for the node to accept the policy", fix: "see its node.log")
    }

    private func sendParts(of policy: SignedPolicy, from offset: Int) {
        let bytes = policy.encoded
        var start = offset
        for _ in 0..<Limits.policyPartsOfRequest where start < bytes.count {
            let end = min(start + Limits.policyPartBytesMaximum, bytes.count)
            client.send(
                .policy(
                    .part(
                        PolicyChunk(
                            head: policy.head, offset: UInt32(start), total: UInt32(bytes.count),
                            bytes: Array(bytes[start..<end])))))
            start = end
        }
    }

    /// Sends a beacon (a signed proof that the policy is current). Returns false if the node doesn't respond.
    package func sendFreshnessBeacon(_ beacon: [UInt8]) throws(CommandError) -> Bool {
        client.send(.policy(.beacon(beacon)))
        // Send a status request after the signed policy heartbeat (beacon). The node's answer to the request confirms that the
        // node has read the heartbeat.
        client.send(.status)
        while true {
            switch client.receive(within: 5) {
            case .message(.status): return true
            case .message(.refused(let reason)):
                throw CommandError(
                    "the node rejected the beacon (the signed proof that the policy is current): \(reason)",
                    fix: "check mesh policy show and the clock")
            case .message: continue
            case .end, .silence, .malformed: return false
            }
        }
    }
}
