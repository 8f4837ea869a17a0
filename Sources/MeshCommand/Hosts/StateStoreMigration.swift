// Migrates the workloads' data at state.mesh to another trust domain by exporting and importing it. A state store belongs to one
// domain, and a replica from another domain is never served.

import ArgumentParser
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct StateStoreMigration {
    private struct ExportedState {
        let workload: WorkloadName
        let file: String
    }

    private let paths: MeshPaths
    private let directory: String
    private var kept: [ExportedState] = []
    /// Messages to show to the user.
    var notes: [String] = []

    init(_ paths: MeshPaths) {
        self.paths = paths
        directory = "\(paths.state)/state.moved-\(KeyFiles.nowInWholeSeconds().seconds)"
    }

    /// Exports each state store to a file, while the host is still in its old domain. A store that can't be read, or that has
    /// several replicas here, is reported and left in place.
    mutating func exportStates() throws(CommandError) {
        let data = paths.state + "/data"
        for namespace in FileBytes.entryNames(inDirectory: data) {
            for name in FileBytes.entryNames(inDirectory: "\(data)/\(namespace)") {
                guard let workload = try? WorkloadName(namespace: namespace, name: name) else { continue }
                let slots = FileBytes.entryNames(inDirectory: paths.stateDataDirectory(workload)).filter {
                    $0.hasPrefix("slot-")
                }
                guard !slots.isEmpty else { continue }
                guard slots.count == 1 else {
                    addManualMigrationNote(for: workload, reason: "has \(slots.count) replicas here")
                    continue
                }
                try KeyFiles.makeDirectory(directory)
                let file = "\(directory)/\(namespace).\(name).export"
                do {
                    let slot = "\(paths.stateDataDirectory(workload))/\(slots[0])"
                    _ = try (StateExportCommand.parse([slot, file])).makeOutput()
                    kept.append(ExportedState(workload: workload, file: file))
                } catch { addManualMigrationNote(for: workload, reason: "can't be exported: \(error)") }
            }
        }
    }

    /// Moves the old replicas aside, and creates new ones from the exported files. Call this once the host is in the new domain.
    mutating func importStates(_ directories: DirectoryOptions) throws(CommandError) {
        for state in kept {
            let old = paths.stateDataDirectory(state.workload)
            let aside = "\(directory)/\(state.workload.namespace).\(state.workload.name)"
            guard DurableFileOperations.rename(old, to: aside) else {
                addManualMigrationNote(for: state.workload, reason: "can't be moved: \(errorText(errno))")
                continue
            }
            do {
                let words = [state.workload.description, state.file, "--adopt"] + directories.arguments
                _ = try (StateImportCommand.parse(words)).makeOutput()
                notes.append("the state of \(state.workload) was migrated; the original is in \(aside)")
            } catch {
                _ = DurableFileOperations.rename(aside, to: old)
                addManualMigrationNote(for: state.workload, reason: "can't be imported: \(error)")
            }
        }
    }

    private mutating func addManualMigrationNote(for workload: WorkloadName, reason why: String) {
        notes.append(
            "the state of \(workload) \(why). To migrate it manually, run mesh state export "
                + "\(paths.stateDataDirectory(workload))/slot-0 FILE, move that directory away, and run "
                + "mesh state import \(workload) FILE --adopt")
    }
}
