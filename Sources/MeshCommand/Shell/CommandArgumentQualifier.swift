// In a compose project's directory, an unqualified name refers to that project's service or volume, whether or not it is running.
// A path refers to the volume of that bind mount.
//
// The command line is rewritten before anything runs, so that a `NamingCommand` gets the full name even if it is sent to `MESH_HOST`.

import ArgumentParser
import Deployments
import HostSupport
import Volumes
import Workloads

/// A command whose arguments name workloads or volumes.
protocol NamingCommand: ParsableCommand {
    /// The workload or volume names to qualify in the command's arguments. A nil element is an optional argument that was omitted.
    var subjectNames: [String?] { get }
}

protocol VolumeNamingCommand: NamingCommand {}

enum CommandArgumentQualifier {
    private static func isBindMountPath(_ name: String?, of command: any ParsableCommand) -> Bool {
        command is any VolumeNamingCommand && name.map(BindMountPathMap.isPath) == true
    }

    /// Replaces unqualified names and bind mount paths with `NAMESPACE/NAME`, and returns the new arguments and the command
    /// parsed from them.
    static func qualifyNames(_ given: [String], of parsed: any ParsableCommand) throws -> (
        [String], any ParsableCommand
    ) {
        if let command = parsed as? any NamingCommand,
            command is Stop || command is Restart || command is Rm || command is Rollback
                || command is ImageUpdate
        {
            try PoolSelection.requirePools(ofFilesAmong: command.subjectNames.compactMap { $0 })
        }
        guard var command = parsed as? any NamingCommand,
            command.subjectNames.contains(where: {
                $0?.contains("/") == false || isBindMountPath($0, of: parsed)
            })
        else { return (given, parsed) }
        let project: ProjectNameQualifier? = try ProjectNameQualifier(.current())
        var words: [String] = given
        for case (let position, let name?) in command.subjectNames.enumerated() {
            guard
                let full = isBindMountPath(name, of: command)
                    ? BindMountPathMap(.current()).volumeName(
                        forBindPath: name, namespace: project?.namespace)
                        ?? project?.volumeName(forBindPath: name)
                    : command is any VolumeNamingCommand
                        ? project?.qualifiedVolumeName(for: name) : project?.qualifiedWorkloadName(for: name)
            else { continue }
            // Try each occurrence and parse again, because the same word may also be an option's value or a program's argument.
            for (index, word) in words.enumerated() where word == name || word.hasSuffix("=" + name) {
                var trial: [String] = words
                trial[index] = word.dropLast(name.count) + full
                guard let changed = (try? Mesh.parseAsRoot(trial)) as? any NamingCommand,
                    changed.subjectNames.dropFirst(position).first == full
                else { continue }
                (words, command) = (trial, changed)
                break
            }
        }
        if let project, words != given { try PoolSelection.requirePool(of: project) }
        return (words, command)
    }
}

extension Exec: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Stop: NamingCommand { var subjectNames: [String?] { names } }
extension Restart: NamingCommand { var subjectNames: [String?] { names } }
extension Rm: NamingCommand { var subjectNames: [String?] { subjects.names } }
extension Rollback: NamingCommand { var subjectNames: [String?] { subjects.names } }
extension ImageUpdate: NamingCommand { var subjectNames: [String?] { subjects.names } }
extension Logs: NamingCommand { var subjectNames: [String?] { workloads } }
extension History: NamingCommand { var subjectNames: [String?] { names } }
extension Status: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Why: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Top: NamingCommand { var subjectNames: [String?] { [subject.workload] } }
extension Flows: NamingCommand { var subjectNames: [String?] { [subject.workload] } }
extension Edges: NamingCommand { var subjectNames: [String?] { [subject.workload] } }
extension Tap: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Shutdown: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Reload: NamingCommand { var subjectNames: [String?] { [workload] } }
extension SocketCommand: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Split: NamingCommand { var subjectNames: [String?] { [workload] } }
extension DrillCut: NamingCommand { var subjectNames: [String?] { [workload] } }
extension Ping: NamingCommand { var subjectNames: [String?] { [from] } }
extension Explain: NamingCommand { var subjectNames: [String?] { [from] } }
extension IdentityShow: NamingCommand { var subjectNames: [String?] { [workload] } }
extension IdentityRenew: NamingCommand { var subjectNames: [String?] { [workload] } }
extension IdentityRevoke: NamingCommand { var subjectNames: [String?] { subjects } }
extension Lock: NamingCommand { var subjectNames: [String?] { [identity] } }
extension Unlock: NamingCommand { var subjectNames: [String?] { [identity] } }
extension RecordsVerify: NamingCommand { var subjectNames: [String?] { [subject] } }
extension StateExportCommand: NamingCommand { var subjectNames: [String?] { [subject] } }
extension StateImportCommand: NamingCommand { var subjectNames: [String?] { [subject] } }
extension StateInit: NamingCommand { var subjectNames: [String?] { [subject] } }
extension StateRecover: NamingCommand { var subjectNames: [String?] { [subject] } }
extension StateRepair: NamingCommand { var subjectNames: [String?] { [subject] } }
extension StateVerify: NamingCommand { var subjectNames: [String?] { [subject] } }

extension VolumeAccept: VolumeNamingCommand { var subjectNames: [String?] { [volume] } }
extension VolumeBackup: VolumeNamingCommand { var subjectNames: [String?] { [volume] } }
extension VolumeBackups: VolumeNamingCommand { var subjectNames: [String?] { [subject] } }
extension VolumeCopy: VolumeNamingCommand { var subjectNames: [String?] { [volume] } }
extension VolumeEdits: VolumeNamingCommand { var subjectNames: [String?] { [volume] } }
extension VolumeMove: VolumeNamingCommand { var subjectNames: [String?] { [volume] } }
extension VolumeRestore: VolumeNamingCommand { var subjectNames: [String?] { [volume] } }
extension VolumeRemove: VolumeNamingCommand { var subjectNames: [String?] { names } }
