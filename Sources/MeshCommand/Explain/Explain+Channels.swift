// Explains which workloads may receive a workload's messages on a channel.

import HostClient
import HostSupport
import Identity
import SidecarProtocol
import Workloads

extension Explain {
    typealias Ends = (known: [FlowParticipant], silent: [String])

    /// Explains whether messages on `channel` may pass from the publisher to its subscribers.
    ///
    /// - Parameters:
    ///   - subscriber: nil for every local workload that subscribes to other workloads' channels.
    ///   - instances: all instances running on this host.
    func explainChannel(
        _ channel: String, from publisher: WorkloadName, _ own: Ends, to subscriber: WorkloadName?,
        _ instances: [Instance], _ policy: CompiledPolicy?
    ) throws(CommandError) -> CommandOutput {
        var ends: [WorkloadName: Ends] = [:]
        for name in subscriber.map({ [$0.description] }) ?? Set(instances.map(\.workload)).sorted() {
            guard let workload = try? WorkloadName(argument: name), workload != publisher else { continue }
            let found = Explain.queryAccessDecisionInputs(
                of: instances.filter { $0.workload == name }, policy: policy)
            let listens = found.known.contains { !$0.end.configuration.subscribes.isEmpty }
            if subscriber != nil || listens { ends[workload] = found }
        }
        guard !ends.isEmpty else {
            throw CommandError(
                subscriber == publisher
                    ? "instances of the same workload receive all of its channels"
                    : "no other workload running here subscribes to other workloads' channels",
                fix: "specify a subscriber: channel:\(channel)@NAME")
        }
        let all = ends.sorted { $0.key < $1.key }.map { name, theirs in
            var explanation = AccessExplanation(
                from: publisher, own.known, channel: channel, to: name, theirs.known, at: Explain.now)
            explanation.addUnresponsiveInstances((own.known.isEmpty ? [] : own.silent) + theirs.silent)
            if own.known.isEmpty || theirs.known.isEmpty, let policy {
                explanation.addNameBasedPolicyVerdictNote(
                    policy, from: PeerName(publisher), to: PeerName(name), channel: channel)
            }
            return explanation
        }
        // Each subscriber's explanation has its own exit code. Use the most permissive one, because the command asks whether any
        // subscriber may receive the message.
        let exitCode =
            all.map(\.exitCode).min { Explain.restrictivenessRank($0) < Explain.restrictivenessRank($1) } ?? 1
        let json = all.count == 1 ? all[0].json : .object(["explanations": .list(all.map(\.json))])
        return CommandOutput(text: options.json ? "\(json)\n" : all.map(\.text).joined(), exitCode: exitCode)
    }

    private static func restrictivenessRank(_ exitCode: Int32) -> Int { [0: 0, 1: 1][exitCode] ?? 2 }
}
