// The state that an issuer saves for its successor: which processes hold which workload names. It is stored in the runtime
// directory, and isn't needed after a reboot, which ends the processes.
//
// Theory of operation
//
//   The file is a log with one change per line: a process holds an instance, has a grant, or has exited. A line is the change in
//   hexadecimal CBOR, a space, and the first 8 bytes of the CBOR's SHA-256. It is appended before the corresponding answer is
//   sent. The file isn't synced to disk, because it needn't survive a reboot. The next issuer reads the log and rewrites it with
//   the entries that are still valid.
//
//   An unterminated last line was being written when the previous issuer died. Its answer was never sent, so it is ignored. Any
//   other damaged line means that the file was modified, and the file is rejected.

import Primitives

package struct SavedProcessAuthorizations: Hashable, Sendable {
    package struct Instance: Hashable, Sendable {
        package var id: InstanceID
        package var workload: WorkloadName
        package var configurationHash: [UInt8]

        package init(id: InstanceID, workload: WorkloadName, configurationHash: [UInt8]) {
            self.id = id
            self.workload = workload
            self.configurationHash = configurationHash
        }
    }

    package var processID: Int32
    /// The process's start time, in kernel ticks since boot. Together with the process id, it identifies the process uniquely.
    package var startTime: UInt64
    package var instances: [Instance]
    package var grants: [RunAsWorkloadGrant]

    package init(processID: Int32, startTime: UInt64, instances: [Instance], grants: [RunAsWorkloadGrant]) {
        self.processID = processID
        self.startTime = startTime
        self.instances = instances
        self.grants = grants
    }
}

/// A change to the workload names that a process is authorized for, stored as one line of the certificate issuer's log.
package enum ProcessAuthorizationChange: Hashable, Sendable {
    case instance(SavedProcessAuthorizations.Instance)
    case grant(RunAsWorkloadGrant)
    case ended
}

package enum AuthorizationLogError: Error, Equatable, Sendable, CustomStringConvertible {
    /// A log line is corrupt. Lines are numbered from 1.
    case corrupt(line: Int)

    package var description: String {
        switch self {
        case .corrupt(let line):
            "line \(line) is corrupt: all workload names are released, and workloads whose names root"
                + " granted to other users must be restarted"
        }
    }
}

extension SavedProcessAuthorizations {
    /// The log lines for all rights of the process.
    package var lines: [UInt8] {
        instances.flatMap { logLine(for: .instance($0)) } + grants.flatMap { logLine(for: .grant($0)) }
    }

    /// The log line for a change of this process's rights, with its newline.
    package func logLine(for right: ProcessAuthorizationChange) -> [UInt8] {
        let process: [CBOR] = [.unsigned(UInt64(max(processID, 0))), .unsigned(startTime)]
        let change: [CBOR] =
            switch right {
            case .ended: [.unsigned(0)]
            case .instance(let instance):
                [
                    .unsigned(1), .bytes(instance.id.bytes), .text(instance.workload.namespace),
                    .text(instance.workload.name), .bytes(instance.configurationHash),
                ]
            case .grant(let grant): [.unsigned(2), .bytes(grant.encoded())]
            }
        let bytes = CBOR.array(process + change).encoded()
        return Array("\(bytes.hex) \(SavedProcessAuthorizations.checksum(bytes))\n".utf8)
    }

    private static func checksum(_ bytes: [UInt8]) -> String { SHA256.hash(bytes).prefix(8).hex }

    /// Replays a log.
    ///
    /// - Returns: the rights of the processes that haven't exited, in no particular order, and whether the last line was torn.
    package static func rebuild(
        fromLog log: [UInt8]
    ) throws(AuthorizationLogError) -> (rights: [SavedProcessAuthorizations], isTorn: Bool) {
        var held: [ProcessKey: SavedProcessAuthorizations] = [:]
        let lines = log.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        for (index, line) in lines.dropLast().enumerated() {
            guard let (process, right) = parseLogLine(line) else { throw .corrupt(line: index + 1) }
            var rights =
                held[process]
                ?? SavedProcessAuthorizations(
                    processID: process.processID, startTime: process.startTime, instances: [], grants: [])
            switch right {
            case .instance(let instance):
                rights.instances.removeAll { $0.id == instance.id }
                rights.instances.append(instance)
            case .grant(let grant):
                if !rights.grants.contains(grant) { rights.grants.append(grant) }
            case .ended: break
            }
            held[process] = right == .ended ? nil : rights
        }
        return (Array(held.values), lines.last?.isEmpty == false)
    }

    private struct ProcessKey: Hashable {
        let processID: Int32
        let startTime: UInt64
    }

    private static func parseLogLine(_ line: ArraySlice<UInt8>) -> (ProcessKey, ProcessAuthorizationChange)? {
        let words = line.split(separator: UInt8(ascii: " "), omittingEmptySubsequences: false)
        guard words.count == 2, let text = String(validating: words[0], as: UTF8.self),
            let bytes = [UInt8](hex: text), words[1].elementsEqual(checksum(bytes).utf8),
            let fields = try? CBORFields(array: CBOR(canonical: bytes))
        else { return nil }
        return try? (
            ProcessKey(processID: fields.integer(0), startTime: fields.unsigned(1)),
            decodeLoggedChange(fields)
        )
    }

    private static func decodeLoggedChange(_ fields: CBORFields) throws(CBORError)
        -> ProcessAuthorizationChange
    {
        switch (try fields.unsigned(2), fields.count) {
        case (0, 3): .ended
        case (1, 7):
            .instance(
                try Instance(
                    id: fields.bytes(3, as: InstanceID.init), workload: fields.workloadName(4),
                    configurationHash: fields.bytes(6, count: 32)))
        case (2, 4): .grant(try fields.bytes(3, as: RunAsWorkloadGrant.init(canonical:)))
        default: throw fields.invalidFieldError()
        }
    }
}

extension CertificateIssuancePolicy {
    /// Returns the workload instances that a process holds certificates for, and the permissions to use workload names that it
    /// has granted. Both would be lost if the certificate issuer exited without saving them.
    package func instancesAndGrants(
        heldBy process: RequesterProcess
    ) -> (instances: [SavedProcessAuthorizations.Instance], grants: [RunAsWorkloadGrant]) {
        let held = instances.compactMap { id, instance in
            instance.processes.contains(process)
                ? SavedProcessAuthorizations.Instance(
                    id: id, workload: instance.workload, configurationHash: instance.configurationHash)
                : nil
        }
        return (held, grants.compactMap { $0.value.contains(process) ? $0.key : nil })
    }

    /// Restores what the certificate issuer saved about a running process before restarting: the process's workload instances,
    /// and the permissions to use workload names that the process has granted.
    package mutating func restoreInstancesAndGrants(
        _ rights: SavedProcessAuthorizations, to process: RequesterProcess
    ) {
        for saved in rights.instances where instances.count < instancesMaximum {
            instances[
                saved.id,
                default: LiveInstance(
                    workload: saved.workload, configurationHash: saved.configurationHash, processes: [])
            ].processes.insert(process)
        }
        for grant in rights.grants where isSystem && grants.count < grantsMaximum {
            grants[grant, default: []].insert(process)
        }
    }
}
