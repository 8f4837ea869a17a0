// The workload names that this host has seen, used to distinguish a typo from the name of a workload on another host.

import HostClient
import HostSupport
import Identity
import Inspection
import Workloads

struct KnownWorkloadNames {
    /// The known workloads, each as `namespace/name` or `pool/namespace/name`.
    private let names: Set<String>

    /// Collects the workloads that run on this host or in containers that joined the domain. Adds the peers of this host's
    /// workloads, and the workloads whose connections are recorded on this host.
    init(_ paths: MeshPaths, _ instances: [Instance]) {
        var names = Set(FlowRecordFile.all(in: paths).map(\.workload))
        names.formUnion(GuestInstance.allKnownInstances(paths: paths).map(\.workload.description))
        for instance in instances {
            names.insert(instance.workload)
            for call in instance.report["calls"].list {
                // Add a workload that the config calls only if a connection to that workload exists, because the config may have
                // misspelled the name.
                if call["state"].text == "connected", let target = call["target"].text {
                    names.insert(target)
                }
            }
            for peer in instance.report["peers"].list {
                if let name = peer.peerName { names.insert(name.description) }
            }
        }
        self.names = names
    }

    func contains(_ name: WorkloadName) -> Bool { names.contains(name.description) }

    /// Returns whether the pattern matches any known workload.
    func contains(_ pattern: PeerPattern) -> Bool {
        names.lazy.compactMap(PeerName.init(written:)).contains(where: pattern.matches)
    }

    /// Returns a suggestion such as `did you mean web?` if a known name is similar to `name`.
    func suggestion(for name: String) -> String? {
        // Drop the default namespace, so that it doesn't make names look similar.
        func short(_ name: String) -> String {
            name.hasPrefix("default/") && PeerPattern(written: name)?.pool == nil
                ? String(name.dropFirst(8)) : name
        }
        let wanted = short(name)
        // A similar name in a different pool is a different workload, and no correction of a typo.
        let pool: PoolName? = PeerPattern(written: name)?.pool
        let candidates: [String] = names.filter { PeerName(written: $0)?.pool == pool }.map(short)
        let near = SpellingSuggestions.closestMatch(
            to: wanted, in: candidates.filter { $0 != wanted }.sorted())
        return near.map { "did you mean \($0)?" }
    }
}
