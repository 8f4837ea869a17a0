// After a reboot a host has the changes of instances that it ran before. An instance that returns goes on with them. Those of
// the others are given up as after a move, so that the volumes of their images are set aside and listed.

import Glibc
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    /// The slots that have changes on the disk, and no instance.
    func findStrandedChanges() -> Set<Slot> {
        let top = files.paths.imageChangesDirectory + "/kept"
        var found: Set<Slot> = []
        for namespace in FileBytes.names(in: top) {
            for label in FileBytes.names(in: "\(top)/\(namespace)") {
                guard let name = try? WorkloadName(namespace: namespace, name: label) else { continue }
                let numbers = FileBytes.names(in: files.paths.managedChangesDirectory(name)).compactMap {
                    UInt32($0)
                }
                found.formUnion(numbers.map { Slot(name, $0) })
            }
        }
        return found.subtracting(supervisor.kept.keys)
    }

    func giveUpStrandedChanges(_ placing: Placing) {
        for slot in strandedChanges {
            let name = slot.workload
            guard supervisor.kept[slot] == nil, own.works[name] == nil, let spec = placing.placer.specs[name]
            else {
                strandedChanges.remove(slot)
                continue
            }
            guard
                spec.isRemoved
                    || spec.placement.count != .eachHost && placing.placer.isServedElsewhere(name)
                        && !placing.placer.mayGet(slot)
            else { continue }
            strandedChanges.remove(slot)
            launch.at(slot.number).forgetChanges(of: name)
        }
    }
}
