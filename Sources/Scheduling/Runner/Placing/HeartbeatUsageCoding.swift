// Encodes the CPU and memory usage of autoscaled instances for a host's heartbeat. Hosts of earlier versions ignore it.

import Placement
import Primitives
import Workloads

enum HeartbeatUsageCoding {
    static func encode(_ usages: [Slot: WorkloadAutoscaler.Usage]) -> CBOR {
        .array(
            usages.sorted { $0.key < $1.key }.prefix(Int(Limits.instancesMaximum)).map { slot, usage in
                .array([slot.item, .unsigned(usage.processors), .unsigned(usage.memory)])
            })
    }

    /// Decodes the CPU and memory usage of each instance, and skips unreadable entries.
    static func decode(_ item: CBOR?) -> [Slot: WorkloadAutoscaler.Usage] {
        guard let items = item?.asArray else { return [:] }
        var usages: [Slot: WorkloadAutoscaler.Usage] = [:]
        for item in items.prefix(Int(Limits.instancesMaximum)) {
            guard let row = try? CBORFields(array: item), let slot = try? Slot(row.item(0)),
                let processors = row[1]?.asUnsigned, let memory = row[2]?.asUnsigned,
                max(processors, memory) <= 1 << 50
            else { continue }
            usages[slot] = WorkloadAutoscaler.Usage(processors: processors, memory: memory)
        }
        return usages
    }
}
