// Finds the callers and callees of a connection that aren't running on this host: instances on other hosts, and callers that have
// exited.

import HostClient
import HostSupport
import Identity
import Inspection
import Primitives
import SidecarProtocol
import Workloads

struct RemoteFlowEndLookup {
    private let options: ViewOptions
    private let paths: MeshPaths
    @Boxed private var policy: CompiledPolicy?
    private(set) var warning = ""

    init(_ options: ViewOptions, _ paths: MeshPaths, _ policy: CompiledPolicy?) {
        self.options = options
        self.paths = paths
        self.policy = policy
    }

    mutating func runningInstances(named name: String) throws -> [FlowParticipant] {
        parseRunningParticipants(in: try queryHostsForFlowEnds(about: name))
    }

    /// Returns the running callers named `name`. If there are none, returns a stand-in for each exited workload of that name,
    /// built from the workload's last config.
    mutating func runningElseExitedCallers(named name: String) throws -> [FlowParticipant] {
        let reports = try queryHostsForFlowEnds(about: name)
        let running = parseRunningParticipants(in: reports)
        guard running.isEmpty else { return running }
        var seen: Set<WorkloadName> = []
        return reports.flatMap { $0["ended"].list }
            .compactMap {
                $0.text.flatMap { [UInt8](hex: $0) }.flatMap { try? WorkloadConfiguration(canonical: $0) }
            }
            .filter { seen.insert($0.workload).inserted }
            .map {
                FlowParticipant(
                    instance: FlowParticipant.ended,
                    end: AuthorizationPreview.SidecarInputs(configuration: $0, standing: nil))
            }
    }

    private mutating func queryHostsForFlowEnds(about name: String) throws -> [JSON] {
        var view = try DomainQuerySession(options.value, paths, about: name) {
            name == WorkloadName.outsideClients.description
        }
        defer { warning = view.warning }
        return try view.queryLocalAndRemoteHosts(HostToHostQuery(kind: .ends, name: name)).map(
            \.report)
    }

    private func parseRunningParticipants(in reports: [JSON]) -> [FlowParticipant] {
        reports.flatMap { $0["ends"].list }.compactMap { FlowParticipant(told: $0, policy) }
    }
}

extension FlowParticipant {
    /// The placeholder instance ID for a workload that has exited.
    static let ended = "ended"

    init?(told: JSON, _ policy: CompiledPolicy?) {
        guard
            let end = AuthorizationPreview.SidecarInputs(
                configuration: told["config"], status: told["status"],
                subject: KnownPolicySubjectIndex.subject(fromLeafCertificate: told["leaf"]), policy: policy)
        else { return nil }
        self.init(instance: told["instance"].text ?? "", end: end)
    }

    /// If this caller has exited, returns a copy that uses the same access policy as `callee`. The caller's access is then
    /// evaluated as if the caller had been started again.
    func adoptingPolicyStateIfExited(from callee: FlowParticipant?) -> FlowParticipant {
        guard instance == FlowParticipant.ended, let callee else { return self }
        var caller = self
        (caller.end.standing, caller.end.policy) = (callee.end.standing, callee.end.policy)
        return caller
    }
}
